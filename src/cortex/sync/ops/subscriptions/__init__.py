"""The operations and the background work of subscriptions."""
