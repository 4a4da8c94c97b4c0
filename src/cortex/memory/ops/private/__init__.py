"""The private database, which holds personal facts and never syncs."""
