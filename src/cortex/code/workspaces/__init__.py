"""Workspaces: finding and registering repositories and folders, and opening their databases and trees."""
