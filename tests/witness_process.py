"""Run `cortex witness serve` in a subprocess."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import forked


@contextmanager
def run_witness(folder: Path, *vkeys: str, options: tuple[str, ...] = (), fresh: bool = False) -> Iterator[str]:
    """Run a witness for the logs with these verifier keys. Yield its first output line, the target for clients."""
    folder.mkdir(exist_ok=True)
    (folder / "logs").write_text("".join(f"log {vkey}\n" for vkey in vkeys))
    command = [sys.executable, "-m", "cortex", "witness", "serve", "--port", "0"]
    path_options = ["--state", str(folder / "state.db"), "--logs", str(folder / "logs")]
    with forked.Popen(
        [*command, *path_options, *options],
        stdout=subprocess.PIPE,
        env={**os.environ, "HOME": str(folder)},
        fresh=fresh,
    ) as process:
        assert process.stdout is not None
        try:
            yield process.stdout.readline().decode().strip()
        finally:
            process.terminate()
            assert process.wait(60) == 0
