"""The operations on sessions, and their text."""
