"""The tests of this folder, run under Wine by the real CPython for Windows."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path, PureWindowsPath

import pytest

from local_model import MODELS, needs_model
from sampling import PROFILE
from suites import needs

ROOT = Path(__file__).parents[2]
WINE = Path(sys.prefix, "wine")
PYTHON = PureWindowsPath("C:/Program Files/Python")
# ONNX Runtime uses a processor's AMX instructions, as Windows allows. Linux needs this request, which Wine omits.
REQUEST_AMX = """
#include <sys/syscall.h>
#include <unistd.h>
enum { ARCH_REQ_XCOMP_PERM = 0x1023, XFEATURE_XTILEDATA = 18 };
__attribute__((constructor)) static void request_amx(void) {
    syscall(SYS_arch_prctl, ARCH_REQ_XCOMP_PERM, XFEATURE_XTILEDATA);
}
"""


def to_windows(path: Path) -> str:
    return str(PureWindowsPath(f"Z:{path}"))


def stop_wine(environ: dict[str, str]) -> None:
    """End the processes of the prefix that `environ` names, and no others."""
    for option in ("--kill", "--wait"):
        subprocess.run([WINE / "bin/wineserver", option], env=environ, check=False)


@pytest.fixture
def wine_environ(tmp_path: Path) -> Iterator[dict[str, str]]:
    """The environment of a new Wine prefix that has Python in a folder with a space."""
    prefix = tmp_path / "prefix"
    environ = {
        "PATH": os.defpath,
        "HOME": str(tmp_path),
        "LANG": "C.UTF-8",
        "WINEPREFIX": str(prefix),
        "WINEPATH": f"{PYTHON};{PYTHON / 'Library/bin'}",
        "PYTHONPATH": to_windows(ROOT / "src"),
    }
    if "amx_tile" in Path("/proc/cpuinfo").read_text(encoding="utf-8"):
        environ["LD_PRELOAD"] = library = str(tmp_path / "request_amx.so")
        subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-o", library, "-"], input=REQUEST_AMX.encode(), check=True)
    quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    prefix.mkdir()
    try:
        # Start Wine's services first, and keep them. Otherwise they would inherit the test's pipe and hold it open.
        for command in (["wineserver", "-p"], ["wine", "wineboot", "--init"], ["wine", "winecfg", "-v", "win10"]):
            subprocess.run([WINE / "bin" / command[0], *command[1:]], env=environ, check=True, **quiet)
        (prefix / "drive_c" / PYTHON.relative_to("C:/")).symlink_to(WINE / "python")
        (local,) = (prefix / "drive_c/users").glob("*/AppData/Local")
        (local / "cortex").mkdir()
        (local / "cortex/models").symlink_to(MODELS)
        yield environ
    finally:
        stop_wine(environ)
        shutil.rmtree(prefix)  # 700 MB


@needs("Wine", (WINE / "ready").exists(), "make wine")
@needs_model
@pytest.mark.timeout(900)
def test_windows_python_passes_the_portable_tests(wine_environ: dict[str, str]) -> None:
    tests = ["tests/platforms/test_smoke.py", "tests/platforms/test_open_files.py"]
    if PROFILE == "quick":
        tests += ["-k", "not demonstration"]
    command = [WINE / "bin/wine", str(PYTHON / "python.exe"), "-m", "pytest", "-q", "-p", "no:cacheprovider", *tests]

    # Windows programs need pipes for all three streams. A process that was left behind may hold them open.
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, cwd=ROOT, env=wine_environ, **streams) as process, ThreadPoolExecutor() as pool:
        output = pool.submit(process.stdout.read)
        try:
            code = process.wait()
        finally:
            stop_wine(wine_environ)
        report = output.result().decode(errors="replace")

    assert code == 0, report
    assert "skipped" not in report
