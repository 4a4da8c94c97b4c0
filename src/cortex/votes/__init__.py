"""Agents, their keys, votes and reputation, and the votes log that all of these are computed from."""
