"""State of a running process: the query cache, alerts, and monitoring of memory and disk space."""
