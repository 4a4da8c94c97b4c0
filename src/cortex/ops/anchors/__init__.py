"""Anchors link a fact to code. They are created when the fact is written and checked when it is read."""
