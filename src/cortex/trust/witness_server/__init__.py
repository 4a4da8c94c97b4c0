"""A witness server, which cosigns a checkpoint only if it extends the last one it saw (C2SP tlog-witness)."""
