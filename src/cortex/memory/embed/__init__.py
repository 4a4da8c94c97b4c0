"""Text embedding: the embedder interface, the local model, an HTTP endpoint, and an embedder for tests."""
