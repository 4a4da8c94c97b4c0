"""Support for calling operations on a server: their HTTP encoding, and ballots that are signed locally."""
