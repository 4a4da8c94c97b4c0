"""The import redirect for Python interpreters that cannot be copied, such as conda's or the system's.

These interpreters load the redirect through PYTHONPATH. If a command overwrites that variable, the redirect is added
again. If a command makes Python ignore the variable, the command is refused.
"""

import os
import re
import shlex
import shutil
from collections.abc import Iterable, Mapping
from pathlib import Path

from cortex.code.commands import environments
from cortex.code.commands.shell import run_shell
from cortex.errors import Unavailable
from cortex.git.git_layout import real_path

_PROBE_SECONDS_MAX = 60
_PROBE = "import site; print(*site.getsitepackages(), site.getusersitepackages(), sep=chr(10))"
_PROGRAM_NAME = re.compile(r"python[\d.]*|py\.?test|coverage|nose2|django-admin")
_ASSIGNMENT = re.compile(r"(?<![\w${])PYTHONPATH=")
_IGNORES_VARIABLE = re.compile(
    r"python[\d.]*[\"']?(?: +-[XW] *\S+| +-[a-zA-Z]+)*? +-[bBdOPqsuv]*[IE]|\benv +-i?\s|(?:unset|-u) +PYTHONPATH"
)
_RUNNER = re.compile(r"\b(?:poetry|hatch|pipenv|pdm|conda|(?:micro)?mamba) +(?:run|activate)\b")
_PREFIX = re.compile(r"""(?<![\w.}/-])/[^\s'":;&|()]*?(?=/bin/)""")
_REFUSAL = "the command would run the original checkout's code, since it makes Python ignore PYTHONPATH"
_HINT = "drop -I, -E or the clearing of variables, or use a virtual environment inside the project"
_REFUSE_OPTIONS = f"""for word do
  [ -n "$is_value" ] && is_value= && continue
  case $word in
    -[XW]) is_value=1 ;;
    -[XW-]?*) ;;
    -[cm]*) break ;;
    -*[IE]*) echo "cortex: {_REFUSAL}; {_HINT}" >&2; exit 1 ;;
    -*[cm]) break ;;
    -?*) ;;
    *) break ;;
  esac
done
"""


def find_python_environment(command: str, search_path: str) -> Path | None:
    """Return the conda or virtual environment of the Python program with which a command starts, if it has one."""
    word = Path(command.strip().partition(" ")[0])
    if not _PROGRAM_NAME.fullmatch(word.name) or not (word.is_absolute() or len(word.parts) == 1):
        return None
    program = shutil.which(str(word), path=search_path)
    prefixes = Path(program).parents[:2] if program else ()
    return next(
        (real_path(one) for one in prefixes if (one / "conda-meta").exists() or environments.is_environment(one)), None
    )


def keep_redirect(command: str, redirect: Path) -> str:
    """Prepend the redirect folder to each value that the command assigns to PYTHONPATH."""
    if os.name == "nt":
        return command
    return _ASSIGNMENT.sub(lambda match: f"{match[0]}{shlex.quote(str(redirect))}:", command)


def require_redirectable(command: str, originals: Iterable[Path]) -> None:
    """Raise Unavailable if the command ignores PYTHONPATH and its interpreter may have the project installed."""
    if not _IGNORES_VARIABLE.search(command):
        return
    prefixes = [real_path(Path(prefix)) for prefix in _PREFIX.findall(command)]
    if _RUNNER.search(command) or any(environments.loads_code_from(one, old) for old in originals for one in prefixes):
        raise Unavailable(_REFUSAL, _HINT)


def guard_search_path(variables: Mapping[str, str], folder: Path, originals: Iterable[Path], redirect: Path) -> str:
    """Return PATH, with wrapper scripts prepended if its Python has the project installed.

    Wrappers also cover calls from a Makefile or script, which do not appear in the command's text.
    """
    entries = variables["PATH"].split(os.pathsep)
    python = shutil.which("python", path=variables["PATH"]) or shutil.which("python3", path=variables["PATH"])
    if os.name == "nt" or python is None or (Path(python).parent.parent / "pyvenv.cfg").is_file():
        return variables["PATH"]
    probe = run_shell(shlex.join([python, "-c", _PROBE]), folder, variables, _PROBE_SECONDS_MAX, lambda: None)
    places = [Path(line) for line in probe.output.splitlines() if os.path.isdir(line)]  # noqa: PTH112
    if not any(environments.is_installed_in(one, old, one) for old in originals for one in places):
        return variables["PATH"]
    wrappers = redirect.with_name("wrappers")
    programs = Path(python).parent
    wrappers.mkdir()
    for program in programs.iterdir():
        if _PROGRAM_NAME.fullmatch(program.name):
            _write_wrapper(wrappers / program.name, program, redirect)
    entries.insert([Path(entry) for entry in entries].index(programs), str(wrappers))
    return os.pathsep.join(entries)


def _write_wrapper(wrapper: Path, program: Path, redirect: Path) -> None:
    lines = [
        "#!/bin/sh",
        _REFUSE_OPTIONS if program.name.startswith("python") else "",
        f'export PYTHONPATH={shlex.quote(str(redirect))}"${{PYTHONPATH:+:$PYTHONPATH}}"',
        f'exec {shlex.quote(str(program))} "$@"\n',
    ]
    wrapper.write_text("\n".join(lines), "utf-8")
    wrapper.chmod(0o700)
