"""Tampering scenarios for a votes ledger and the verifiers' findings on them, used by a suite and by tests."""
