"""A folder that is mounted a second time with bindfs, which passes no file locks, like a container's shared folder."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.resident.machines import wait_until

from sampling import examples
from suites import skip_for_privilege

# Most tests of a takeover wait for a process that is dead or stopped. The full profile waits as long as Cortex does.
SHORT_SILENCE = f"from cortex.db import mount_lock; mount_lock.SILENCE_SECONDS /= {examples(10, 1)}\n"
HASTY_CORTEX = (sys.executable, "-c", f"{SHORT_SILENCE}from cortex.__main__ import main; exit(main())")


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
