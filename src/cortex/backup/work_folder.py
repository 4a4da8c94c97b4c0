"""Private temporary folders next to the database. Creating one removes those left by killed processes."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from cortex.base.system import file_lock
from cortex.base.system.files import locate_restore_plan
from cortex.db.restore_journal import WORK_LOCK, finish_restore
from cortex.errors import Unavailable


@contextmanager
def make_work_folder(database: Path) -> Iterator[Path]:
    """Yield a folder that only its owner can access, locked while it is in use."""
    place = database.parent
    prefix = f".{database.name}."
    finish_restore(database)
    with ExitStack() as stack:
        try:
            place.mkdir(parents=True, exist_ok=True, mode=0o700)
            for other in place.iterdir():
                if other.name.startswith(prefix) and _is_abandoned(other):
                    _remove_folder(other, database)
            folder = Path(tempfile.mkdtemp(prefix=prefix, dir=place))
            stack.callback(_remove_folder, folder, database)
            lock = stack.enter_context((folder / WORK_LOCK).open("wb"))
            stack.enter_context(file_lock.hold_lock(lock.fileno(), folder))
            lock.truncate(1)  # An empty lock file means that its owner has not locked it yet.
        except OSError as error:
            raise Unavailable(f"cannot write to {place}: {error.strerror}", "pass another --db") from None
        yield folder


def _remove_folder(folder: Path, database: Path) -> None:
    """Remove a work folder, unless a committed restore may still need it."""
    if not os.access(locate_restore_plan(database), os.F_OK):
        shutil.rmtree(folder, ignore_errors=True)


def _is_abandoned(folder: Path) -> bool:
    with suppress(OSError), (folder / WORK_LOCK).open("rb+") as lock, file_lock.try_lock(lock.fileno()) as is_free:
        return is_free and (folder / WORK_LOCK).stat().st_size > 0
    return False
