"""A total order of votes and of changes to agents, policies and API keys. All members share it through etcd."""
