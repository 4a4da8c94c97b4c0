"""Benchmarks that run Cortex in a temporary folder and report the results with a description of the machine."""
