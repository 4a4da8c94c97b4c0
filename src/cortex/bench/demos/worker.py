"""The process in which a demonstration runs. It prints the story, or exits with the reason why a step failed."""

import pkgutil
import sys
import threading

import msgspec

from cortex.bench import probe_process
from cortex.bench.figures import Task
from cortex.errors import CortexError

_START_CHARS = 40
# Only the chosen module is imported, because the MCP SDK takes seconds to load.
_DEMOS = {
    "trust": "cortex.bench.demos.trust:show_trust",
    "cluster": "cortex.bench.demos.cluster:show_cluster",
    "edge": "cortex.bench.demos.edge:show_edge",
}


def main() -> None:
    task = msgspec.json.decode(sys.argv[1], type=Task)
    show_demo = pkgutil.resolve_name(_DEMOS[task.probe])
    threading.Thread(target=probe_process.exit_with_parent, daemon=True).start()
    try:
        show_demo(task.path)
    except Exception as error:  # noqa: BLE001 - the launcher reports every failure in one line
        sys.exit(_describe_error(error))


def _describe_error(error: Exception) -> str:
    while isinstance(error, ExceptionGroup):  # The MCP client wraps errors in groups.
        error = error.exceptions[0]
    text = " ".join((str(error) if isinstance(error, CortexError) else repr(error)).split())
    # A message can quote a server's log, whose cause is at the end.
    if len(text) > probe_process.REASON_CHARS:
        return f"{text[:_START_CHARS]}…{text[_START_CHARS + 1 - probe_process.REASON_CHARS :]}"
    return text


if __name__ == "__main__":
    main()
