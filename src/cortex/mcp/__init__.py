"""The MCP interface: tools, resources and prompts that are built from the operations."""
