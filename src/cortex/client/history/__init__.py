"""A connected clone as a witness of its server. See client/DESIGN.md."""
