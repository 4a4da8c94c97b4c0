"""The operation that exports facts."""
