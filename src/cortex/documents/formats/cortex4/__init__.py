"""Readers for the facts, votes and hash chains of CORTEX 4 and its successors."""
