"""The exports and SQLite files of memory programs, Cortex included."""
