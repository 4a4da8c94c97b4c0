"""Importing followed files again, before the operations that read them."""
