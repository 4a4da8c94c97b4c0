"""A fast way to run the benchmarks' probes. With CORTEX_TESTS=full, every worker starts an interpreter."""

import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import forked
from cortex.bench import probe_process
from sampling import PROFILE

# A simulated user preloads all integrations. These libraries take seconds to import, and no hook needs them.
WITHOUT_FRAMEWORKS = "import sys; sys.modules.update(langgraph=None, anthropic=None, agents=None)"


def allow_fork(environ: Mapping[str, str]) -> dict[str, str]:
    """Remove the variables that the benchmark adds for a new interpreter."""
    added = {"PYTHONUSERBASE", "PYTHONPYCACHEPREFIX"}
    return {name: value for name, value in environ.items() if name not in added} | forked.START_ENVIRON


@contextmanager
def fork_workers(prelude: str = "") -> Iterator[None]:
    """Start each probe's worker as a fork, which first runs `prelude`. The full profile does neither."""

    def start(command: list[str], env: Mapping[str, str], **options: Any) -> forked.Popen:
        *_, module, task = command
        program = f"{prelude}\nimport runpy; runpy.run_module({module!r}, run_name='__main__')"
        return forked.Popen([sys.executable, "-P", "-c", program, task], env=allow_fork(env), **options)

    with forked.replace_popen(probe_process, start if PROFILE == "quick" else subprocess.Popen):
        yield
