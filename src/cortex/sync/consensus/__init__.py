"""A total order, shared through etcd, of votes and of changes to agents, policies and API keys."""
