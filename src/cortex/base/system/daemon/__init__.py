"""Starting, finding, authenticating and stopping background processes: the code worker and the resident process."""
