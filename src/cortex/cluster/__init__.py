"""The cluster runtime: membership, etcd, the ordering of votes and the syncing of facts."""
