"""Witnesses, timestamps and cosignatures, which stop a log's owner from rewriting it unnoticed."""
