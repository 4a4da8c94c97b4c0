"""The resident process, which keeps the embedding model loaded and runs commands and hooks for thin clients."""
