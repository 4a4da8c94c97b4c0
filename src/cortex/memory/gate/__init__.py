"""The gate for reads: it decides which facts a reader gets, and with which labels."""
