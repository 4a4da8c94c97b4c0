"""Derived data that keeps results current: status reports, repeats, and links from a fact to its updates."""
