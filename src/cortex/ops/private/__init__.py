"""The private file: a second database for personal facts, which never syncs."""
