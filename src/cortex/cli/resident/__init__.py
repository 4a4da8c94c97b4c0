"""The resident process. It keeps the embedding model loaded and runs commands and hooks for thin clients."""
