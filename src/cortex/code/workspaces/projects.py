"""Keeping workspaces with their project when that is renamed."""

from contextlib import closing
from pathlib import Path

from msgspec.structs import replace

from cortex.code import work_file
from cortex.code.workspaces import registry


def rename_project(folder: Path, old: str, new: str) -> None:
    """Give the workspaces of the project `old` to `new`. The name decides which API keys see them."""
    with registry.change_registry(folder):
        for record in registry.list_workspaces(folder).workspaces:
            if record.project == old:
                path = folder / record.id / work_file.WORK_FILE_NAME
                with closing(work_file.open_work_file(path)) as db, work_file.translate_errors(path):
                    work_file.write_record(db, replace(record, project=new))
