"""The parts of a server whose users and API keys are in PostgreSQL."""
