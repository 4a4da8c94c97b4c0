"""Code memory in the hooks of AI tools, and as git's merge driver."""
