"""File versions in the workspace database: their recording, stored trees, the watcher and the size budget."""
