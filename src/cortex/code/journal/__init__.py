"""Changing many files in a folder atomically, and undoing a change that was interrupted."""
