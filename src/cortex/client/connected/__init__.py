"""Requests on a machine whose projects are connected to servers."""
