"""The copy of an application's users from an SQLite database."""
