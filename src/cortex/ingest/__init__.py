"""The way in for files: imports, followed files, memory folders and team files."""
