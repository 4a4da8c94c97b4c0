"""Indexes derived from the facts, which can be made anew: full text, vectors, and one list of what both find."""
