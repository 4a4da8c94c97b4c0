"""The machine and its files: written whole or not at all, locked, private; HTTP, random bytes, a circuit breaker."""
