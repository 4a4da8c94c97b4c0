"""Writing a tree atomically to a folder or a branch, and running the commands of a workspace."""
