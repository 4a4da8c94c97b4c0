"""Search indexes and the embedding models that fill them."""
