"""The `notes` suite, which scores Cortex on a repository's agent notes: their git history, or their delivery."""
