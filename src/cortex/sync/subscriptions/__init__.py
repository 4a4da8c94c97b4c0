"""Subscriptions: read-only copies of other servers' projects, checked against their signed histories."""
