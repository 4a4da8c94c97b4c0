"""Witnesses, timestamps and cosignatures. Third parties hold this evidence, so a log's owner cannot rewrite the log."""
