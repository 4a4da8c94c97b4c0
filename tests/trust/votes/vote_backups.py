"""Backup and restore helpers for the tests of vote ledgers."""

from pathlib import Path

from cortex import backup as maintenance
from cortex import settings
from cortex.admin.database_file import Backup
from cortex.base.progress import ignore_progress
from memory_harness import Memory


def make_backup(memory: Memory) -> Path:
    """Write a backup next to the database, and return its path."""
    target = memory.path.with_name("backup.db")
    memory.call(Backup(target=str(target)))
    return target


def restore_backup(memory: Memory, backup: Path) -> maintenance.Restored:
    """Close the memory, restore a backup over it, and return the report."""
    memory.close()
    flags: dict[str, object] = {"db": memory.path, "agent": "tester"}
    config = settings.load(flags=flags, environ={"CORTEX_HOME": str(memory.home)}, cwd=memory.path.parent)
    return maintenance.restore(config, backup, ignore_progress)
