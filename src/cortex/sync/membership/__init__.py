"""Cluster membership: the roster, authentication between members, joining and leaving."""
