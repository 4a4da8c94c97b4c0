"""The `vectors` suite, which measures nearest-neighbour and hybrid search in Cortex and in other products."""
