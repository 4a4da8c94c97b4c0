"""The stored results of `cortex learn`, which hooks read without a model or operations."""
