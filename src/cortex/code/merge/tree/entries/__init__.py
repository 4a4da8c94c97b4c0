"""Entries, such as tests, routes and dependencies, that both sides may add at one place in any order."""
