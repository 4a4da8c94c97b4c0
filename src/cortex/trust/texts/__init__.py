"""Verification of the stored texts against both ledgers."""
