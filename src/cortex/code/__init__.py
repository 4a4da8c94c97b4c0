"""Code memory: workspaces, the index of their source files, and the queries that use it."""
