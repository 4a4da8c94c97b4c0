"""What an agent keeps of its votes, and holding a log against it."""
