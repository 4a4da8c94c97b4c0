"""Handlers of code queries, which refresh a tree and then answer from it."""
