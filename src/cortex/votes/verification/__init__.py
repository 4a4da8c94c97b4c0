"""Verification of the votes log: entries, checkpoints, signatures, and a replay of the rules."""
