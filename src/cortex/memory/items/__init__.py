"""The items of a framework's key-value store: their stored form, filters and queries."""
