"""Operations that answer questions about code, and what all operations of code memory share."""
