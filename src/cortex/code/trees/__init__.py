"""Trees, which map paths to blobs: folders on disk, commits, and the changes between them."""
