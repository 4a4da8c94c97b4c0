"""Files as memory: their formats, the entries that become facts, and following their changes."""
