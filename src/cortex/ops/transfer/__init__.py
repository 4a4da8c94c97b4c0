"""Operations that import files, track imported documents, and export facts."""
