"""Verifying the votes log: entries, checkpoints, signatures, and the rules replayed."""
