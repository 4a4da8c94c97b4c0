"""The process in which a demonstration runs. It prints the story, or exits with the reason why a step failed."""

import sys
import threading

import msgspec

from cortex.bench import probe_process
from cortex.bench.demos import cluster, edge, trust
from cortex.bench.task import Task
from cortex.errors import CortexError

_DEMOS = {"trust": trust.show_trust, "cluster": cluster.show_cluster, "edge": edge.show_edge}


def main() -> None:
    task = msgspec.json.decode(sys.argv[1], type=Task)
    threading.Thread(target=probe_process.exit_with_parent, daemon=True).start()
    try:
        _DEMOS[task.probe](task.path)
    except* CortexError as errors:
        # The MCP client wraps errors in groups.
        error: BaseException = errors
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        sys.exit(" ".join(str(error).split()))


if __name__ == "__main__":
    main()
