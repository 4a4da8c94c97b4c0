"""Briefings: what matters now, within a token budget, with duplicates folded."""
