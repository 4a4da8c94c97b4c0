"""The operations on agent sessions: their activity, episodes and kept turns."""
