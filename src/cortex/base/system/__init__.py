"""Operating system helpers: atomic and private files, locks, processes, HTTP, random bytes and a circuit breaker."""
