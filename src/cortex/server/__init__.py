"""The HTTP server, and the networking and authentication that REST, MCP over HTTP and the dashboard share."""
