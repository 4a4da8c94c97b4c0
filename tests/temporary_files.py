"""A pytest plugin that keeps each test's folder in memory if possible, and deletes it at once.

A full run writes gigabytes and syncs every commit. A run without workers, such as that of a named file, uses pytest's
folder instead, which stays for inspection if a test fails.
"""

import os
import re
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

RAM_DISK = "/dev/shm"
RAM_DISK_FREE_BYTES_MIN = 2 << 30
# As in pytest's own folder names.
NAME_LENGTH_MAX = 30

_name_counts: Counter[str] = Counter()


def find_ram_disk() -> str | None:
    """Return the RAM disk, unless it is small or forbids running programs, as it does in most containers."""
    if sys.platform != "linux" or "TMPDIR" in os.environ or not os.access(RAM_DISK, os.W_OK):
        return None
    if os.statvfs(RAM_DISK).f_flag & os.ST_NOEXEC or shutil.disk_usage(RAM_DISK).free < RAM_DISK_FREE_BYTES_MIN:
        return None
    return RAM_DISK


@pytest.fixture(scope="session")
def temporary_root() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="cortex-tests-", dir=find_ram_disk(), ignore_cleanup_errors=True) as folder:
        yield Path(folder).resolve()


@pytest.fixture
def tmp_path(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, temporary_root: Path
) -> Iterator[Path]:
    name = re.sub(r"\W", "_", request.node.name)[:NAME_LENGTH_MAX]
    # Containers and sandboxes have their own /dev, and some system tests mount file systems in their folder.
    if request.node.get_closest_marker("system") or not hasattr(request.config, "workerinput"):
        yield tmp_path_factory.mktemp(name)
        return
    # pytest would reuse the path of a deleted folder, and Cortex has caches that are keyed by path.
    name = name.rstrip("0123456789")
    folder = temporary_root / f"{name}{_name_counts[name]}"
    _name_counts[name] += 1
    folder.mkdir(mode=0o700)
    yield folder
    shutil.rmtree(folder, ignore_errors=True)
