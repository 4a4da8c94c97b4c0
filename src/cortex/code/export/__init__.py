"""A tree's files, units and dependencies in pages, for copies of the code graph in other databases."""
