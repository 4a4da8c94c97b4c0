"""Tampering scenarios for a vote ledger, used by benchmarks and tests."""
