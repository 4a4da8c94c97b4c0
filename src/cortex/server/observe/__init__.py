"""How a node is watched: log, request ids, traces."""
