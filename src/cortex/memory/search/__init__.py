"""Hybrid full-text and semantic search over facts, and the caching of its rankings."""
