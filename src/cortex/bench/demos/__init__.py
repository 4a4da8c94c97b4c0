"""The demonstrations of `cortex quickstart` that need servers."""
