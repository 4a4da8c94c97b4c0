"""SQLite access: connections, the single writer thread, readers, migrations and backups."""
