"""The stored results of `cortex learn`. Hooks import this package, so it uses no model and no operations."""
