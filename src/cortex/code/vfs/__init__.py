"""Reading, writing and restoring files, alike on trees on disk and virtual ones."""
