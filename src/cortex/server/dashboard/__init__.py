"""The dashboard: what a memory holds and whether it can be trusted, in a browser, rendered on the server."""
