"""The operations on one user of an application."""
