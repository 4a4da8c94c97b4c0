"""Paged export of a tree's files, symbols and dependencies, for copying the code graph to other databases."""
