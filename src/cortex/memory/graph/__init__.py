"""The entity graph: the people, files, packages and symbols that facts mention, and their relations."""
