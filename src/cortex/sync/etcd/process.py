"""A managed etcd process. Its log has a size limit, and a watchdog kills it when Cortex exits."""

import asyncio
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from cortex.sync.etcd.client import SOCKET_PATH_BYTES_MAX
from cortex.sync.etcd.program import EtcdProgram, make_environment, parse_version

LOG_BYTES_MAX = 4 << 20
# Handing over leadership takes milliseconds, unless the other members are stopping too.
STOP_SECONDS = 2

# etcd 3.4 requires host:port even for a Unix socket, and creates a file with that name in its working directory.
_SOCKET = "etcd.sock:0"
_POLL_SECONDS = 0.2
# The pipe closes whenever Cortex exits, even after kill -9.
_WATCHDOG = 'trap "" INT TERM HUP; read -r line; kill -9 "$0"'
_FLAGS = (
    "--data-dir=etcd",
    f"--listen-client-urls=unix://{_SOCKET}",
    f"--advertise-client-urls=unix://{_SOCKET}",
    "--heartbeat-interval=150",
    "--election-timeout=1500",
    "--pre-vote=true",
    "--strict-reconfig-check=true",
    "--logger=zap",
    "--log-outputs=stderr",
)
# SAN verification is off: behind NAT or with several interfaces, a member connects from an address that is not in its
# certificate. The snapshot count is lowered because etcd before 3.6 keeps 100,000 entries in memory.
_FLAGS_BEFORE_3_6 = ("--experimental-peer-skip-client-san-verification=true", "--snapshot-count=5000")
_FLAGS_FROM_3_6 = ("--peer-skip-client-san-verification=true",)


class EtcdProcess:
    """An etcd process. `folder` holds its data, socket, log and pid file."""

    def __init__(self, program: EtcdProgram, folder: Path) -> None:
        self._program = program
        self.log = folder / "etcd.log"
        self._folder = folder

    def has_data(self) -> bool:
        """Check whether etcd has a write-ahead log to resume from."""
        return any((self._folder / "etcd" / "member" / "wal").glob("*.wal"))

    def delete_data(self) -> None:
        shutil.rmtree(self._folder / "etcd", ignore_errors=True)

    async def run(self, flags: Sequence[str]) -> int:
        """Run etcd until it exits, and return its exit code. Cancelling stops it."""
        with self._start(flags) as process:
            try:
                while process.poll() is None:
                    self._rotate_log()
                    await asyncio.sleep(_POLL_SECONDS)
                return process.returncode
            finally:
                process.terminate()
                deadline = time.monotonic() + STOP_SECONDS
                # there is no event to wait for
                while process.poll() is None and time.monotonic() < deadline:  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_SECONDS / 10)

    @contextmanager
    def _start(self, flags: Sequence[str]) -> Iterator[subprocess.Popen[bytes]]:
        version_flags = _FLAGS_BEFORE_3_6 if parse_version(self._program.version) < (3, 6) else _FLAGS_FROM_3_6
        (self._folder / _SOCKET).unlink(missing_ok=True)  # A socket left by kill -9 would stop etcd from binding.
        with self.log.open("ab") as log:
            process = subprocess.Popen(  # noqa: S603 - the operator's program, without a shell
                [self._program.path, *_FLAGS, *version_flags, *flags],
                cwd=self._folder,
                env=make_environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        watchdog = None
        try:
            watchdog = subprocess.Popen(  # noqa: S603 - a fixed script
                ["/bin/sh", "-c", _WATCHDOG, str(process.pid)],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            (self._folder / "etcd.pid").write_text(f"{process.pid}\n", encoding="utf-8")
            yield process
        finally:
            for child in filter(None, (process, watchdog)):
                child.kill()
                child.communicate()
            (self._folder / "etcd.pid").unlink(missing_ok=True)

    def _rotate_log(self) -> None:
        """Rotate the log by copying and truncating, because etcd keeps the file open."""
        if self.log.exists() and self.log.stat().st_size > LOG_BYTES_MAX:
            try:
                shutil.copyfile(self.log, f"{self.log}.1")
            finally:
                os.truncate(self.log, 0)


@contextmanager
def open_socket_path(folder: Path) -> Iterator[Path]:
    """Yield a path to etcd's socket in `folder`. The path is short enough for a Unix socket."""
    # On Linux, the client shortens the path itself.
    if len(os.fsencode(folder / _SOCKET)) <= SOCKET_PATH_BYTES_MAX or sys.platform == "linux":
        yield folder / _SOCKET
    else:
        with tempfile.TemporaryDirectory(prefix="cortex-") as temporary:
            link = Path(temporary) / "etcd"
            link.symlink_to(folder / _SOCKET)
            yield link
