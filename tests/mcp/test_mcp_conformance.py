"""The protocol's own conformance suites against our transports, for both forms of the protocol.

They are a package of npm and run on Node 22: both are fetched once, into the user's cache. The tests are skipped only
where npm is not installed or its registry cannot be reached.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from suites import describe_missing

VERSION = "0.2.0-alpha.12"
PACKAGES = (f"@modelcontextprotocol/conformance@{VERSION}", "node@22")
# Extensions that the SDK does not speak either.
OPTIONAL = "tasks-"
# Looked for before the tests have a home of their own.
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "cortex-tests"

pytestmark = [pytest.mark.system("npm"), pytest.mark.xdist_group("conformance")]


@pytest.fixture(scope="module")
def suite() -> tuple[Path, Path]:
    """Node and the suites' program."""
    folder = CACHE / f"mcp-conformance-{VERSION}"
    if not folder.exists():
        _fetch(CACHE, folder)
    modules = folder / "node_modules"
    return modules / "node" / "bin" / "node", modules / "@modelcontextprotocol" / "conformance" / "dist" / "index.js"


def _fetch(cache: Path, folder: Path) -> None:
    npm = shutil.which("npm")
    if npm is None:
        pytest.skip(describe_missing("npm", "apt-get install npm"))
    cache.mkdir(parents=True, exist_ok=True)
    made = Path(tempfile.mkdtemp(dir=cache))
    command = [npm, "install", "--no-audit", "--no-fund", "--prefix", str(made), *PACKAGES]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=280)
    unreachable = re.search(r"ENOTFOUND|EAI_AGAIN|ECONNREFUSED|ETIMEDOUT|ENETUNREACH", done.stderr)
    if done.returncode and unreachable:
        shutil.rmtree(made)
        pytest.skip(f"npm's registry cannot be reached ({unreachable[0]})")
    assert done.returncode == 0, done.stderr
    made.rename(folder)


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    """A server that offers what the suites ask for."""
    program = Path(__file__).with_name("conformance_server.py")
    with subprocess.Popen([sys.executable, program], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            started = process.stdout.readline().strip()
            assert started, "the server ended"
            yield f"{started}/mcp"
        finally:
            process.terminate()


@pytest.mark.parametrize("version", ["2025-11-25", "2026-07-28"])
def test_every_scenario_of_the_protocol_passes(
    suite: tuple[Path, Path], url: str, version: str, tmp_path: Path
) -> None:
    command = [*suite, "server", "--url", url, "--requirements", version]

    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=200, cwd=tmp_path)

    summary = done.stdout.partition("=== SUMMARY ===")[2]
    failed = set(re.findall(r"✗ ([\w-]+)", summary))
    assert {name for name in failed if not name.startswith(OPTIONAL)} == set(), done.stdout[-8_000:]
    assert summary.count("✓") > 25
    assert done.returncode == 0
