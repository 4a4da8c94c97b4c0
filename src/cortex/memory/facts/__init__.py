"""The rows of facts, and their marks, numbers and texts."""
