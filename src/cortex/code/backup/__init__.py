"""Workspaces in a restore and in the SurrealDB mirror."""
