"""Reading git repositories: their folders, commits, index and blobs."""
