"""The memory of an application's users on PostgreSQL."""
