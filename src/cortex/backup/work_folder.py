"""Private temporary folders next to the database. Creating one removes those left by killed processes."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from cortex.base.system import file_lock
from cortex.errors import Unavailable

_LOCK = "work.lock"


@contextmanager
def make_work_folder(database: Path) -> Iterator[Path]:
    """Yield a folder that only its owner can access, locked while it is in use."""
    place, prefix = database.parent, f".{database.name}."
    with ExitStack() as stack:
        try:
            place.mkdir(parents=True, exist_ok=True, mode=0o700)
            for other in place.iterdir():
                if other.name.startswith(prefix) and _is_abandoned(other):
                    shutil.rmtree(other, ignore_errors=True)
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=prefix, dir=place)))
            lock = stack.enter_context((folder / _LOCK).open("wb"))
            stack.enter_context(file_lock.hold_lock(lock.fileno(), folder))
            lock.truncate(1)  # An empty lock file means that its owner has not locked it yet.
        except OSError as error:
            raise Unavailable(f"cannot write to {place}: {error.strerror}", "pass another --db") from None
        yield folder


def _is_abandoned(folder: Path) -> bool:
    with suppress(OSError), (folder / _LOCK).open("rb+") as lock, file_lock.try_lock(lock.fileno()) as is_free:
        return is_free and (folder / _LOCK).stat().st_size > 0
    return False
