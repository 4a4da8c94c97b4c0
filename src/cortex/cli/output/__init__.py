"""Text output of results, with one module per subject."""
