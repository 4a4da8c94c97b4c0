"""Tampering scenarios for a votes ledger, and the verifiers that check them. Used by benchmarks and tests."""
