"""The votes log and everything computed from it: agents, their keys, votes and reputation."""
