"""A folder that is mounted a second time with bindfs, which passes no file locks, like a container's shared folder."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.resident.machines import wait_until

from suites import skip_for_privilege


@contextmanager
def mount_again(folder: Path, point: Path) -> Iterator[Path]:
    point.mkdir(exist_ok=True)
    if not os.access("/dev/fuse", os.W_OK) or os.geteuid() != 0:
        skip_for_privilege("cannot mount a FUSE file system")
    with subprocess.Popen(["bindfs", "-f", folder, point], stderr=subprocess.PIPE) as server:
        try:
            wait_until(lambda: server.poll() is not None or os.path.ismount(point))
            if server.poll() is not None:
                skip_for_privilege(f"cannot mount a FUSE file system: {server.stderr.read()}")
            yield point
        finally:
            subprocess.run(["umount", "--lazy", point], check=False, capture_output=True)
            server.kill()


def build_environment(home: Path) -> dict[str, str]:
    return {**os.environ, "HOME": str(home), "CORTEX_EMBEDDER_KIND": "none", "CORTEX_CODE_WORKER": "off"}


def build_command(*words: object) -> list[str]:
    return [sys.executable, "-m", "cortex", *map(str, words)]
