"""The virtual file system: reading, writing and restoring files in trees on disk and in virtual trees."""
