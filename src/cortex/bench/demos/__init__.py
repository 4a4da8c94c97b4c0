"""The demonstrations of `cortex quickstart` that need servers. Each one checks what it reports."""
