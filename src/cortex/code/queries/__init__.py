"""Handlers of code queries, which refresh a tree before they query it."""
