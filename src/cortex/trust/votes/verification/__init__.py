"""Verification of the vote ledger: entries, checkpoints, signatures, and a replay of the rules."""
