"""Operations that find facts: search, recall, and the model by which they are embedded."""
