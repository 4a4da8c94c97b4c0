"""The records of a hub, its devices and a cluster, which the operations of other subjects read."""
