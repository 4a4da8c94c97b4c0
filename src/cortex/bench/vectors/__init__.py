"""The `vectors` suite, which measures nearest-neighbour and hybrid search and compares other products."""
