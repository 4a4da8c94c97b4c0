"""The index file of a workspace: everything that is derived from content, once per blob, and a view per tree."""
