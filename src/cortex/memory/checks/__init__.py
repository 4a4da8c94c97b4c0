"""Checks of facts for secrets, contradictions, junk, and texts that do not match the ledger."""
