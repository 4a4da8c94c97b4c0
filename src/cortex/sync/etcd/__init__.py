"""Finding, supervising and calling etcd."""
