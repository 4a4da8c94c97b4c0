"""The review at a terminal: reading keys, what they do, and drawing the page."""
