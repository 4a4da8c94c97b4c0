"""A node: what REST, MCP over HTTP and the dashboard share, from the socket to the caller."""
