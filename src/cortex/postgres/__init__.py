"""The memory of an application's users on PostgreSQL. DESIGN.md explains how it works."""
