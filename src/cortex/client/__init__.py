"""The Python API, and the REST client that runs operations on a remote server."""
