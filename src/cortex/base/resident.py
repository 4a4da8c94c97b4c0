"""Client-side functions that find, start and stop the resident process, and decide whether to use it."""

import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from cortex.base import channel
from cortex.base.system import file_lock, invocation
from cortex.base.system.daemon.files import DaemonFiles
from cortex.base.system.files import remove_file, stat_or_none
from cortex.errors import Unavailable

if TYPE_CHECKING:
    from cortex.settings import Settings

# In some sandboxes the process cannot listen, or is killed after each command, so starting it is wasted work. Failed
# starts are therefore limited to this many within the window.
STARTS_MAX = 3
STARTS_WINDOW_SECONDS = 300
# The time that a new process has to acquire its lock.
STARTING_SECONDS = 10
# Stopping waits for a running store, which may itself wait for the database's lock.
STOP_SECONDS = 40
OPEN_FILES_MIN = 1_024
_POLL_SECONDS = 0.02


def locate_files(home: Path) -> DaemonFiles:
    folder, place, installation = channel.locate_resident(str(home))
    return DaemonFiles(Path(folder), place, installation, title="the resident process", log_name="resident.log")


def is_enabled(settings: Settings) -> bool:
    if settings.resident == "auto":
        return settings.edge_mode == "off" and not invocation.is_ci()
    return settings.resident == "on"


def admit(settings: Settings) -> None:
    """In the resident process, accept the current command. Raise RunLocally if its settings are unsupported."""
    current = invocation.CURRENT.get()
    if current.is_forwarded:
        if not (paths := _list_served_files(settings)):
            raise invocation.RunLocally
        current.accept(paths)


def start_if_wanted(settings: Settings) -> None:
    """Start a resident process for later commands if this command found none. Do not wait for it."""
    if invocation.CURRENT.get().wants_resident and _list_served_files(settings):
        start(settings)


def start(settings: Settings, *, may_spawn: bool = True) -> bool:
    """Start the process if needed and `may_spawn` is set. Do not wait. Return whether one is running or starting."""
    files = locate_files(settings.home)
    with suppress(OSError, Unavailable):  # can happen in a sandbox; commands also work without the resident process
        if sys.platform != "win32" and (status := stat_or_none(settings.home)) and status.st_uid != os.geteuid():
            return False  # Under sudo, the new files would be unusable for the owner of the Cortex home.
        with files.open_file(files.starting_lock) as handle, file_lock.try_lock(handle) as is_ours:
            # A process stops counting as starting only after it has the lock, so check in this order.
            if not is_ours or _is_starting(files, starts := _list_starts(files)) or files.is_running():
                return True
            if may_spawn and len(starts) < STARTS_MAX and not _is_limited():
                _reset_listening_lock(files)
                os.ftruncate(handle, 0)
                os.write(handle, b" ".join(b"%d" % (at * 1000) for at in (*starts, time.time())))
                _spawn(settings, files)
                return True
    return False


def find_pid(home: Path) -> int | None:
    """Return the pid of this installation's resident process, or None if it is starting or in another PID namespace."""
    files = locate_files(home)
    with suppress(OSError, ValueError):
        if files.is_running():
            pid, _, namespace = files.listening_lock.read_text(encoding="ascii").partition(" ")
            return int(pid) if namespace == channel.read_namespace("pid") else None
    return None


def is_out_of_reach(files: DaemonFiles) -> bool:
    """Check whether a ready process has its socket in the temporary folder of another container. Raises OSError."""
    address = channel.read_address(files.address)
    if sys.platform != "linux" or address is None:
        return False
    return files.listening_lock.stat().st_size > 0 and stat_or_none(Path(address)) is None


def stop(home: Path, seconds: float = STOP_SECONDS) -> list[int]:
    """Stop the resident processes of all installations, and return their pids. Raises OSError or TimedOut."""
    from cortex.base.system.daemon.launch import stop_processes  # too slow to import in a hook

    return stop_processes(locate_files(home), seconds)


def await_start(home: Path) -> None:
    """Wait until a starting process accepts connections, so that it can be stopped."""
    files = locate_files(home)
    deadline = time.monotonic() + STARTING_SECONDS
    with suppress(OSError):  # no process was ever started
        while time.monotonic() < deadline and (_is_starting(files, _list_starts(files)) or files.is_running()):
            if (connection := channel.connect(files.address)) is not None:
                connection.close()
                return
            if is_out_of_reach(files):
                return
            time.sleep(_POLL_SECONDS)


def dismiss(home: Path) -> None:
    """Delete the resident processes' address files, without connecting. The processes notice that and exit.

    This also reaches a container that has the home at another path.
    """
    for address_file in locate_files(home).folder.glob("*.address"):
        with suppress(OSError):  # A read-only home means that this process never used a resident process.
            remove_file(address_file)


def _list_served_files(settings: Settings) -> list[Path]:
    """Return the files that a client must be able to write, or [] if these settings are unsupported.

    The resident process runs no command that calls another machine, because that would need each client's
    proxies and certificates.
    """
    if not is_enabled(settings) or settings.url is not None:
        return []
    if settings.code_worker == "off" and stat_or_none(settings.code_folder) is not None:
        return []  # A store or hook might need a code query when it is too late to return the command to the client.
    databases = [path for path in (settings.db, settings.private_db) if stat_or_none(path) is not None]
    return databases or list(settings.code_folder.glob("[!.]*/work.db"))[:1]


def _is_limited() -> bool:
    """Check whether this process has resource limits that would make other clients' commands fail."""
    if sys.platform == "win32":
        return False
    import resource

    limits = (resource.RLIMIT_CPU, resource.RLIMIT_FSIZE, resource.RLIMIT_AS, resource.RLIMIT_DATA)
    is_bounded = any(resource.getrlimit(limit)[0] != resource.RLIM_INFINITY for limit in limits)
    return is_bounded or 0 <= resource.getrlimit(resource.RLIMIT_NOFILE)[1] < OPEN_FILES_MIN


def _list_starts(files: DaemonFiles) -> list[float]:
    """Return the times of recent starts, which the start-up lock file lists in milliseconds."""
    listed = [int(word) / 1000 for word in files.starting_lock.read_bytes().split() if word.isdigit()]
    return [at for at in listed if abs(time.time() - at) < STARTS_WINDOW_SECONDS]


def _reset_listening_lock(files: DaemonFiles) -> None:
    """Clear the old pid and backdate the file's mtime, so that `_is_starting` can detect the new process's write."""
    with files.open_file(files.listening_lock) as handle:
        os.ftruncate(handle, 0)
    long_ago = time.time() - STARTS_WINDOW_SECONDS
    os.utime(files.listening_lock, (long_ago, long_ago))


def _is_starting(files: DaemonFiles, starts: list[float]) -> bool:
    """Check whether the latest start is recent and its process has not yet written to the listening lock file."""
    if not starts or time.time() - starts[-1] > STARTING_SECONDS:
        return False
    lock = stat_or_none(files.listening_lock)
    return lock is None or lock.st_mtime < starts[-1]


def _spawn(settings: Settings, files: DaemonFiles) -> None:
    from cortex.base.system.daemon.launch import spawn_detached  # most commands find the process running
    from cortex.base.system.python_command import build_python_command

    model = (str(settings.embedder_folder), settings.embedder_local_model) if settings.embedder_kind == "local" else ()
    spawn_detached(files, build_python_command("-m", "cortex.cli.resident", str(files.folder.parent), *model))
