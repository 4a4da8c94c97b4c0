"""Backup, restore and migration of a whole database, including one that cannot be opened normally."""

from cortex.backup.full_restore import restore_all
from cortex.backup.migration import Migrated, migrate_file
from cortex.backup.restore_database import Restored, restore
from cortex.backup.stored_backup import FullBackup, back_up_all

__all__ = ["FullBackup", "Migrated", "Restored", "back_up_all", "migrate_file", "restore", "restore_all"]
