"""The `month` suite, which scores the hooks' output after a simulated month of agent sessions."""
