"""Benchmarks for code memory."""
