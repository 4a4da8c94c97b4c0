"""Shell commands that run selected tests, with one module for each ecosystem."""
