"""The `sessions` suite, which replays real agent sessions through the hooks."""
