"""Checks that refuse a merge, whether the lines or the trees produced it."""
