"""Flushes, the commands of a workspace, and locks."""
