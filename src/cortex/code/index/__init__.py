"""A workspace's index database, which stores parse results once per blob, and a view of it for each tree."""
