"""Team memory: facts as Markdown files in a git repository."""
