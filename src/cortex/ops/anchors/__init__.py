"""Anchors, which link a fact to code and are checked whenever the fact is read."""
