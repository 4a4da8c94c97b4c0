"""Replication of facts between nodes: sending and receiving entries, and deriving each fact from its entries."""
