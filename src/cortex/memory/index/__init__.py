"""Search indexes that can be rebuilt from the facts: full-text, vectors, and the fusion of their results."""
