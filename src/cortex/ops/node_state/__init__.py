"""What a node records about its API keys, hub, devices, cluster and workspaces. Several subjects share these."""
