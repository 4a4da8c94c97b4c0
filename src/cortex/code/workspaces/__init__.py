"""Workspaces: finding and registering repositories and folders, their work files, and opening their trees."""
