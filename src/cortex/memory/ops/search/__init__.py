"""Operations for search and recall, and for the embedding model that they use."""
