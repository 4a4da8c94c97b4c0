"""The entry point of `cortex`, `cortex-memory` and `python -m cortex`."""

import atexit
import gc
import os
import sys
from types import SimpleNamespace
from typing import NoReturn

from cortex._version import __version__

# What a command still needs once Python has started, with the pages of its libraries.
COMMAND_MEMORY_MB = 38
COLLECTED_AFTER_OBJECTS = 50_000


def main() -> int:
    """Run the command line of this process and return its exit code."""
    try:
        if sys.argv[1:] == ["--version"]:
            # Answered before anything is imported: scripts and editors ask this often.
            print(f"cortex {__version__}", flush=True)
            return 0
        if sys.argv[1:2] == ["hook"] and sys.argv[2:] and not {"-h", "--help"} & {*sys.argv}:
            _hook(sys.argv[2:])
        if os.environ.get("CORTEX_EDGE_MODE") == "on":
            _require_memory()
        if sys.argv[1:2] in (["store"], ["store-batch"], ["import"]):
            _collect_rarely()
        from cortex.cli.main import main as run

        return run(sys.argv[1:])
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        from cortex.cli.terminal import abandon

        abandon()
        return 141


def _collect_rarely() -> None:
    """Most objects of a short command belong to its modules. Looking for garbage in them takes a fifth of its time."""
    gc.set_threshold(COLLECTED_AFTER_OBJECTS)
    atexit.register(gc.freeze)  # Python would look through all of them several times as it ends


def _require_memory() -> None:
    """Exit as `unavailable` where loading the command line would stall the node in the same container."""
    from cortex.system.process_memory import container_room_mb  # only a device waits for this import

    room = container_room_mb()
    if room is not None and room < COMMAND_MEMORY_MB:
        problem = f"this container has {room} MB of memory left, and a command needs {COMMAND_MEMORY_MB}"
        print(f"error: {problem}; run it in another container on the same volume, or with --url", file=sys.stderr)
        sys.exit(3)


def _hook(words: list[str]) -> NoReturn:
    """Answer a program that waits for it each time that a session starts: without what only longer lives need."""
    gc.disable()
    # msgspec would import it, and with it `inspect`: a tenth of the time that a hook takes. It can do without.
    sys.modules["typing_extensions"] = None  # type: ignore[assignment]
    if sys.platform == "linux":
        # msgspec imports `uuid`, which imports the slow `platform` only to ask for this name.
        sys.modules["platform"] = SimpleNamespace(system=lambda: "Linux")  # type: ignore[assignment]
    import msgspec  # noqa: F401

    del sys.modules["typing_extensions"]
    sys.modules.pop("platform", None)
    from cortex.integrations.hooks.command import run

    run(words)


if __name__ == "__main__":
    sys.exit(main())
