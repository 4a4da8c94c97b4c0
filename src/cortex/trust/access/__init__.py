"""The records of API keys and sign-ins."""
