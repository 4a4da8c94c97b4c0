"""Queries about the code in one tree, such as definitions, callers, impact and structure, and their results."""
