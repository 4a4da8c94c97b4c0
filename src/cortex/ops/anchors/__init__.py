"""Anchors, which link a fact to code: they are created when the fact is written and checked when it is read."""
