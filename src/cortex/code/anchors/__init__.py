"""Anchors in code memory: linking a fact to a symbol, and checking whether that symbol changed."""
