"""The operations on a server's people and their API keys."""
