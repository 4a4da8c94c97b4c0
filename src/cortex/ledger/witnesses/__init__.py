"""Evidence held by third parties, so that a log's owner cannot rewrite it: witnesses, timestamps and cosignatures."""
