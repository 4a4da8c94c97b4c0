"""Which entry of a file is which fact, and what a change of the entry does to that fact."""
