"""Temporary folders, and copies of trees in them."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from cortex.base.system.files import write_link
from cortex.base.system.temporary_folders import make_temporary_folder
from cortex.code.journal import targets
from cortex.errors import TooLarge, Unavailable
from cortex.git.git_layout import real_path
from cortex.git.model import EXECUTABLE, LINK, FileEntry


@contextmanager
def make_scratch_folder() -> Iterator[Path]:
    """Create a private temporary folder and remove it on exit. An OSError in the block becomes Unavailable."""
    try:
        with make_temporary_folder() as folder:
            yield real_path(folder)
    except OSError as error:
        raise Unavailable(f"cannot write to a temporary folder: {error}", "free some disk space") from None


def export_files(folder: Path, files: Mapping[str, FileEntry], read: Callable[[str], bytes]) -> list[str]:
    left_out = []
    for path, entry in files.items():
        targets.check_path(path)
        try:
            content = read(path)
        except TooLarge:
            left_out.append(path)
            continue
        for missing in targets.list_missing_folders(folder, path):
            (folder / missing).mkdir()
        if entry.mode == LINK:
            write_link(folder / path, content)
        else:
            (folder / path).touch(0o777 if entry.mode == EXECUTABLE else 0o666, exist_ok=False)
            (folder / path).write_bytes(content)
    return sorted(left_out)
