"""Run `cortex ui` in a subprocess."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import forked

_BROWSER_VARIABLES = ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")
# Simulates a system that cannot identify the user who opened a connection.
WITHOUT_USER_CHECK = "from cortex.base.system import socket_owner; socket_owner.can_identify_browser = lambda: False"


@dataclass(frozen=True)
class LocalDashboard:
    link: str
    process: subprocess.Popen[str]

    @property
    def url(self) -> str:
        return self.link.partition("/login")[0]

    @property
    def port(self) -> int:
        return int(self.url.rpartition(":")[2])

    def wait(self) -> tuple[int, str]:
        """Wait for the process to exit, and return its exit code and standard error."""
        errors = self.process.communicate(timeout=60)[1]
        return self.process.returncode, errors


def _make_environment(home: Path) -> dict[str, str]:
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("CORTEX_", *_BROWSER_VARIABLES))
    }
    return {
        **inherited,
        "HOME": str(home),
        "CORTEX_AGENT": "ana",
        "CORTEX_RESIDENT": "off",
        "CORTEX_EMBEDDER_KIND": "none",
    }


@contextmanager
def start_dashboard(home: Path, *options: str, before: str = "", **variables: str) -> Iterator[LocalDashboard]:
    """Run `cortex ui` in `home / "shop"`. `before` is Python code to run first in its process."""
    folder = home / "shop"
    folder.mkdir(exist_ok=True)
    program = f"{before}\nimport runpy; runpy.run_module('cortex', run_name='__main__')"
    with forked.Popen(
        [sys.executable, "-c", program, "ui", *options],
        env={**_make_environment(home), **variables},
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        fresh=bool(before),  # the code must run before Cortex is imported
    ) as process:
        assert process.stdout is not None
        try:
            yield LocalDashboard(process.stdout.readline().strip(), process)
        finally:
            process.terminate()
