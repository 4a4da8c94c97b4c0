"""The command line: a command for each operation, and some commands of its own."""
