"""Comparison of two statements, to find paraphrases and contradictions."""
