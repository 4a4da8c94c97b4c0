"""The operations on hubs, clusters and subscriptions."""
