"""Records that several groups of operations share: API keys, the hub, devices, the cluster and workspaces."""
