"""Search in code: by words, by meaning, by syntax pattern, and for similar units."""
