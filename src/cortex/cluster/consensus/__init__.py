"""A single order for votes, agents, policies and API keys across all members, stored in etcd."""
