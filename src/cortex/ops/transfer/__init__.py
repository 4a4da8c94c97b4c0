"""Operations that import files, follow the documents that facts came from, and export facts."""
