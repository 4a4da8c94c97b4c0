"""Briefings: the most relevant facts within a token budget, with duplicates collapsed."""
