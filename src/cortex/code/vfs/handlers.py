"""Job handlers for files and their versions."""

from cortex.code.vfs import copies, differences, editing, forgetting, reading, restoring, status

HANDLERS = (
    reading.read_file,
    reading.list_files,
    reading.show_history,
    differences.diff_files,
    editing.create_file,
    editing.update_file,
    editing.write_file,
    editing.edit_file,
    editing.move_files,
    editing.copy_files,
    editing.delete_files,
    restoring.restore_files,
    copies.snapshot_tree,
    copies.fork_tree,
    copies.import_source,
    copies.drop_tree,
    forgetting.forget_versions,
    forgetting.forget_text,
    status.show_status,
    status.watch_workspace,
)
