"""Anchors, which link facts to code: storing them, finding code names in text, and displaying them."""
