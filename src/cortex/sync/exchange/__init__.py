"""Log exchange between nodes: the message format, head comparison, and validation of received entries."""
