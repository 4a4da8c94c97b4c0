"""Answers about the code of one tree: definitions, callers, impact, structure, and what hooks report."""
