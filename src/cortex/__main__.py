"""The entry point of `cortex`, `cortex-memory` and `python -m cortex`."""

import gc
import io
import os
import sys

from cortex.base import module_path

TYPE_CHECKING = False  # until the command is known, import only modules that are built into Python
if TYPE_CHECKING:
    from typing import NoReturn

# The memory that a command needs once Python has started, including its libraries.
COMMAND_MEMORY_MB = 45
# Higher than the number of objects that a typical command imports, but low enough to limit garbage.
COLLECTED_AFTER_OBJECTS = 100_000
# Long-running commands, which keep Python's default garbage collector settings.
LONG_RUNNING = ("benchmark", "mcp start", "mirror follow", "review", "serve", "ui", "vfs watch", "witness serve")
# Commands whose few matrix products gain nothing from threads.
SINGLE_THREADED = ("hook-facts", "list", "recall", "revise", "search", "show", "status", "store")
# The pregenerated help matches click's output for a terminal of at least this width.
HELP_COLUMNS = 80


def main() -> int:
    module_path.prefer_installed_packages()
    try:
        _use_utf8_in_pipes()
        if sys.argv[1:] == ["--version"]:
            # Handle this before any other import, because scripts and editors call it often.
            from cortex.base.version import describe_version

            print(describe_version(), flush=True)
            return 0
        if sys.argv[1:] in ([], ["--help"], ["-h"], ["help"]) and _print_generated_help():
            return 0
        if sys.argv[1:2] != ["hook"] or not sys.argv[3:]:  # a client's hook is never an alias
            from cortex.cli.command_aliases import expand_alias

            sys.argv[1:] = expand_alias(sys.argv[1:])
        _try_resident(sys.argv[1:])
        if sys.argv[1:2] == ["hook"] and sys.argv[2:] and not {"-h", "--help"} & {*sys.argv}:
            _run_hook(sys.argv[2:])
        if os.environ.get("CORTEX_EDGE_MODE") == "on":
            _require_memory()
        _tune_process(sys.argv[1:])
        from cortex.cli.main import main as run

        return run(sys.argv[1:])
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        from cortex.cli.terminal import discard_stdout

        discard_stdout()
        return 141


def _use_utf8_in_pipes() -> None:
    """Read and write UTF-8 except at a terminal. Agents expect it, but Windows defaults to a legacy encoding."""
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and stream.encoding != "utf-8" and not stream.isatty():
            stream.reconfigure(encoding="utf-8", errors=stream.errors)


def _try_resident(arguments: list[str]) -> None:
    """Forward the command to the resident process and exit. If none is running, request that one be started."""
    if os.environ.get("CORTEX_RESIDENT") == "off":
        return
    from cortex.cli import thin_client

    if thin_client.is_forwardable(arguments) and "_CORTEX_COMPLETE" not in os.environ:
        is_retry = thin_client.forward(arguments)
        from cortex.base.system.invocation import OWN

        OWN.wants_resident = True
        OWN.is_retry = is_retry


def _print_generated_help() -> bool:
    """Print the help without importing any command. Return False if click must print it instead."""
    if "_CORTEX_COMPLETE" in os.environ or sys.stdout is None or _count_columns() < HELP_COLUMNS:
        return False
    path = os.path.join(os.path.dirname(__file__), "cli", "help.txt")  # noqa: PTH118, PTH120 - pathlib is slow to import
    try:
        with open(path, encoding="utf-8") as file:  # noqa: PTH123
            print(file.read(), end="", flush=True)
    except BrokenPipeError:
        raise
    except OSError:
        return False  # the full command line reports the write error
    return True


def _count_columns() -> int:
    """Return the width that click gets from `shutil.get_terminal_size`, which is slow to import."""
    try:
        columns = int(os.environ.get("COLUMNS", "0"))
    except ValueError:
        columns = 0
    try:
        return columns if columns > 0 else os.get_terminal_size(1).columns or HELP_COLUMNS
    except OSError:
        return HELP_COLUMNS


def _tune_process(arguments: list[str]) -> None:
    if not is_any_command(arguments, LONG_RUNNING):
        _collect_rarely()
    if is_any_command(arguments, SINGLE_THREADED):
        _limit_blas_threads()


def is_any_command(arguments: list[str], commands: tuple[str, ...]) -> bool:
    """Check whether the arguments name one of the commands. Global options may come first."""
    words = [
        word
        for previous, word in zip(["", *arguments], arguments, strict=False)
        if not word.startswith("-") and previous not in ("--db", "--url", "--project")
    ]
    return any(" ".join(words[:count]) in commands for count in (1, 2))


def _limit_blas_threads() -> None:
    """Use one OpenBLAS thread. By default there is one per core, and each spins for tens of milliseconds."""
    if "OPENBLAS_NUM_THREADS" not in os.environ:
        # Leave `os.environ` unchanged, because the code worker and the user's own commands inherit it.
        os.putenv("OPENBLAS_NUM_THREADS", "1")


def _collect_rarely() -> None:
    """Collect garbage rarely. A short command's objects are mostly modules, and scanning them takes 20% of its time."""
    import atexit

    gc.set_threshold(COLLECTED_AFTER_OBJECTS)
    atexit.register(gc.freeze)  # Python would scan all objects several times at exit


def _require_memory() -> None:
    """Exit with `unavailable` if loading the CLI would leave too little memory for the server in this container."""
    from cortex.base.system.process_memory import measure_container_free_mb  # only edge mode needs it

    room = measure_container_free_mb()
    if room is not None and room < COMMAND_MEMORY_MB:
        problem = f"this container has {room} MB of memory left, and a command needs {COMMAND_MEMORY_MB}"
        print(f"error: {problem}; run it in another container on the same volume, or with --url", file=sys.stderr)
        sys.exit(3)


def _run_hook(words: list[str]) -> NoReturn:
    """Run a hook with minimal start-up work, because the client is waiting for it."""
    gc.disable()
    # Block this optional msgspec import. It loads `inspect`, which takes several milliseconds and 1 MB.
    sys.modules["typing_extensions"] = None  # type: ignore[assignment]
    import msgspec  # noqa: F401

    del sys.modules["typing_extensions"]
    from cortex.hooks.command import run

    run(words)


if __name__ == "__main__":
    sys.exit(main())
