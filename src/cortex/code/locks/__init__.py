"""Advisory leases on the files, folders and units of a workspace."""
