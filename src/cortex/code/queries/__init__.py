"""Handlers of code queries. Each refreshes a tree and then queries it."""
