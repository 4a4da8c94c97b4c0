"""The versions of a statement: values of a key, replacements, moves and histories."""
