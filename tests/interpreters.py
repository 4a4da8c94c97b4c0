"""Find the installed Python interpreters, for code that must run on every version."""

import os
import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

MINORS = range(9, 16)


def list_pythons() -> list[str]:
    """List the current interpreter and one for each other minor version that seems installed, without starting any."""
    pyenv_versions = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv")) / "versions"
    paths = {minor: path for minor in MINORS if (path := shutil.which(f"python3.{minor}"))}
    for path in sorted(pyenv_versions.glob("3.*/bin/python")) if os.access(pyenv_versions, os.R_OK) else ():
        minor = int(re.sub(r"^3\.(\d+).*", r"\1", path.parent.parent.name))
        if minor in MINORS:
            paths[minor] = str(path)
    paths.pop(sys.version_info[1], None)
    return [sys.executable, *(paths[minor] for minor in sorted(paths))]


@cache
def require_python(python: str) -> None:
    """Skip the test if this interpreter does not run. pyenv leaves shims for versions that are missing."""
    probe = subprocess.run([python, "-c", "print(1)"], capture_output=True, check=False)
    if probe.returncode:
        pytest.skip(f"{python} does not run")
