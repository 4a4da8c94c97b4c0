"""Derived data that keeps a memory current: passing status, repeats, and links from a fact to later ones."""
