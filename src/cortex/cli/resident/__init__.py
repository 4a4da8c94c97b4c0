"""The resident process, which runs everyday commands and hooks for thin clients and holds the embedding model."""
