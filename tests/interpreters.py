"""The Pythons of this machine, for what has to run in each."""

import os
import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

MINORS = range(9, 16)


def named() -> list[str]:
    """The one that runs this test, and one for each minor version that seems to be installed. None is started."""
    homes = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv")) / "versions"
    found = {minor: path for minor in MINORS if (path := shutil.which(f"python3.{minor}"))}
    for path in sorted(homes.glob("3.*/bin/python")) if os.access(homes, os.R_OK) else ():
        minor = int(re.sub(r"^3\.(\d+).*", r"\1", path.parent.parent.name))
        if minor in MINORS:
            found[minor] = str(path)
    found.pop(sys.version_info[1], None)
    return [sys.executable, *(found[minor] for minor in sorted(found))]


@cache
def needed(python: str) -> None:
    """Skip where this one does not run: pyenv leaves names for versions that are not there."""
    asked = subprocess.run([python, "-c", "print(1)"], capture_output=True, check=False)
    if asked.returncode:
        pytest.skip(f"{python} does not run")
