"""Writing a tree to a folder or a branch, all or nothing, and running the commands of a workspace."""
