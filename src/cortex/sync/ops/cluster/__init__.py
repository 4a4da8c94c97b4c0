"""Operations that form, inspect and repair a cluster."""
