"""Operations that import files and track imported documents."""
