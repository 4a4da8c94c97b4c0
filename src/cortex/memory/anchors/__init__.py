"""The memory side of anchors: their storage in facts, code names mentioned in a text, and display."""
