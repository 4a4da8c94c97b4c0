"""Bringing the work of a session into its target as git commits."""
