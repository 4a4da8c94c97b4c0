"""Matching of the entries of a file with their facts, and the rule for changed entries."""
