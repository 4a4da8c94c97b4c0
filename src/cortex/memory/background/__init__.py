"""Semantic indexing: the embedder, and the background work that follows each commit."""
