"""Tampering scenarios for a votes log, used by benchmarks and tests."""
