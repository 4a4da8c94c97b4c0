"""The `notes` suite, which scores Cortex on the git history of a repository's agent notes."""
