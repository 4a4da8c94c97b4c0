"""Syncing facts with other nodes: the server side, and the operations of a device that has a hub."""
