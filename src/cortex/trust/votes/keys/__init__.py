"""The signing keys of agents and the admin: their files, and the in-memory keyring."""
