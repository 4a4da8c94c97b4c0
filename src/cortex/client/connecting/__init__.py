"""Connects projects to a server, uploads their facts, and disconnects them."""
