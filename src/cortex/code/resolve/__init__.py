"""Finds the edges of a tree on demand, from the intermediate forms of its files."""
