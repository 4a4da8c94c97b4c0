"""Code memory: workspaces, the index of their source files, and the answers drawn from it."""
