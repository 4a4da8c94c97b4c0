"""Facts on several machines: a hub and its devices, a cluster on etcd, and subscriptions."""
