"""Import sources: folders, zip archives and standard input, resolved to named plain files."""
