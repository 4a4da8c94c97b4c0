"""Languages that have units but no edges: shell, SQL, markup and data."""
