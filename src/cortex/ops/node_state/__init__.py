"""Records of API keys, the hub, devices, the cluster and workspaces that several groups of operations share."""
