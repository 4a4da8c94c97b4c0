"""The command `cortex hook HOST EVENT`, which a client runs on events such as a session start or a new prompt."""
