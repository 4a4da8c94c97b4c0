"""Trees map paths to blobs: folders on disk, commits, and what changed in them."""
