"""The operations on files and their versions."""
