"""Measures code memory."""
