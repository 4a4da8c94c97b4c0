"""Writing files to a tree, subject to the rules of its session and to locks."""
