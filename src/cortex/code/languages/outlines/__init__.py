"""Outlines for languages that have symbols but no call analysis: shell, SQL, markup and data."""
