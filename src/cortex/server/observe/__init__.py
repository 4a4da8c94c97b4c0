"""Server observability: logs, request IDs and traces."""
