"""Facts that come from files."""
