"""OAuth for MCP clients, and sign-in through an OpenID Connect provider."""
