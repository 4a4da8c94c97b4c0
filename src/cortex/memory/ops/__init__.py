"""The operations on facts: storing, searching, reviewing, exporting and erasing them."""
