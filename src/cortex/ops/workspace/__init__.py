"""The operations on workspaces and their index."""
