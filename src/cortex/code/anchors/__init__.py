"""The code side of anchors: citing a unit, and finding out what became of it."""
