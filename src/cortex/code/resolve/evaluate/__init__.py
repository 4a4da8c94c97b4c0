"""Evaluates expressions of the intermediate form to the sets of values that they may have."""
