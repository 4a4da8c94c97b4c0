"""Code search: full-text, semantic, by syntax pattern, and for similar symbols."""
