"""What a node records about its API keys, hub, devices, cluster and workspaces, for use by several subjects."""
