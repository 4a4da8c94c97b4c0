"""The MCP transports: stdio, HTTP, server-sent events and WebSocket."""
