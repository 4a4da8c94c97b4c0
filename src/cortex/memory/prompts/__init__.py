"""Selection of the facts that are relevant enough to add to a prompt automatically."""
