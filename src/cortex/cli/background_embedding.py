"""The process that embeds what `install` and discovery have imported, so that those commands need not wait for it.

It runs while its lock file has content. Emptying the file thus stops it, even if it has not finished starting.
"""

import os
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from cortex.base import resident
from cortex.base.system import file_lock
from cortex.base.system.invocation import ENVIRON, get_current_folder
from cortex.settings import Settings, load

# After this time, `cortex embed` or a hook has to do the rest.
EMBEDDING_SECONDS_MAX = 6 * 3_600
_POLL_SECONDS = 0.05
_NICE = 10


def is_possible(settings: Settings) -> bool:
    """Check that the embedder is set up, and that the user has not turned background processes off."""
    from cortex.memory.embed import choose  # `cortex stop` does not need it

    return resident.is_enabled(settings) and choose.explain_unavailable(settings) is None


def start(settings: Settings) -> str:
    """Start the process, and return a sentence that tells the user about it."""
    from cortex.base.system.child_process import start_process  # `cortex stop` does not need them
    from cortex.base.system.python_command import build_python_command

    environ = {**ENVIRON, "CORTEX_HOME": str(settings.home)}
    environ |= {f"CORTEX_{name.upper()}": value for name, value in settings.place.flags.items()}
    try:
        with _locate_lock(settings.home).open("ab") as file:
            file.truncate(1)  # rewriting the file would empty it for a moment, and stop a running process
        command = build_python_command("-m", __name__, str(get_current_folder()))
        start_process(command, cwd=settings.home, env=environ)
    except OSError as error:
        return f"Search matches only words until you run `cortex embed`: cannot start it ({error.strerror})."
    return "Semantic search is being prepared in the background. `cortex status` shows the progress."


def is_running(home: Path) -> bool:
    path = _locate_lock(home)
    if not os.access(path, os.F_OK):
        return False
    with file_lock.try_optional_lock(str(path)) as is_free:
        return not is_free


def stop(home: Path) -> bool:
    """Stop the process and wait for it. Return whether it was running. Raises OSError or Unavailable."""
    path = _locate_lock(home)
    was_running = is_running(home)
    try:
        with path.open("r+b") as file:
            file.truncate(0)
            with file_lock.hold_lock(file.fileno(), path):
                pass
    except OSError:  # the file is missing, or the home folder is read-only
        if was_running:
            raise
    return was_running


def _locate_lock(home: Path) -> Path:
    return home / "embedding.lock"


def _exit_when_stopped(path: Path) -> None:
    with suppress(OSError):  # the home folder was deleted
        while path.stat().st_size:
            time.sleep(_POLL_SECONDS)
    os._exit(0)  # each batch is a transaction, so at most one is repeated later


def _embed_pending(folder: Path) -> None:
    settings = load(cwd=folder)
    path = _locate_lock(settings.home)
    threading.Thread(target=_exit_when_stopped, args=(path,), daemon=True).start()
    if sys.platform != "win32":
        os.nice(_NICE)
    with path.open("rb") as file, file_lock.hold_lock(file.fileno(), path, seconds=EMBEDDING_SECONDS_MAX):
        import asyncio  # imported after taking the lock, so that `status` sees the process at once

        from cortex.hooks.save import index_new_facts

        asyncio.run(index_new_facts(settings, for_ms=EMBEDDING_SECONDS_MAX * 1_000))


if __name__ == "__main__":
    _embed_pending(Path(sys.argv[1]))
