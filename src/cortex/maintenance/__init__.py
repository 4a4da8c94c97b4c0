"""What is done to the file as a whole, also where it cannot be opened: back up with keys, restore, migrate."""

from cortex.maintenance.full_restore import restore_all
from cortex.maintenance.migration import Migrated, migrate_file
from cortex.maintenance.restore_database import Restored, restore
from cortex.maintenance.stored_backup import FullBackup, back_up_all

__all__ = ["FullBackup", "Migrated", "Restored", "back_up_all", "migrate_file", "restore", "restore_all"]
