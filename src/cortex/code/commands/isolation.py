"""Isolation of a command that runs in a copy or another worktree, so that it uses only that folder's code."""

import json
import os
import re
import shlex
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from string import Template

from cortex.code.commands import environments, import_redirect, interpreters
from cortex.code.commands.environments import PathMap
from cortex.git.git_layout import real_path

# Each of these would make a package manager install into an environment outside the folder.
_ENVIRONMENT_VARIABLES = ("VIRTUAL_ENV", "UV_PROJECT_ENVIRONMENT")
_REDIRECTION = re.compile(r"(>\s*\S+)")
# Matches the part of an absolute path before `/bin/`. The path may start with `~` or a variable.
_NAMED_ENVIRONMENT = re.compile(r"""(?<![\w.}/-])(?:~|\$\{?\w+\}?"?|/)[^\s'":;&|()]*?(?=/bin/)""")


def isolate_command(
    command: str, environ: Mapping[str, str], folder: Path, originals: Iterable[Path], temp_dir: Path
) -> tuple[str, dict[str, str]]:
    """Return the command and its environment variables, with paths in `originals` redirected to `folder`.

    `temp_dir` must be empty. Raises OSError and Unavailable.
    """
    originals = {*originals} - {folder}
    paths = PathMap({**dict.fromkeys(originals, folder), folder: folder})
    variables = {
        name: value if name in {"HOME", "WORKSPACE_ROOT", "WORKSPACE_TREE"} else paths.map_text(value, os.path.lexists)
        for name, value in environ.items()
        if name not in _ENVIRONMENT_VARIABLES
    }
    search_path = [
        str(new)
        for number, entry in enumerate(environ["PATH"].split(os.pathsep))
        for new in _replace_entry(Path(entry), paths, originals, temp_dir / str(number))
    ]
    redirect = _write_redirect(paths, temp_dir)
    variables["PATH"] = os.pathsep.join(search_path)
    variables["PATH"] = interpreters.guard_search_path(variables, folder, originals, redirect)
    variables["PYTHONPATH"] = os.pathsep.join(filter(None, [str(redirect), variables.get("PYTHONPATH")]))
    command = _replace_named_environments(command, environ, paths, originals, temp_dir)
    interpreters.require_redirectable(command, originals)
    # Paths that the folder lacks, such as ignored data, still point to the original. So do output redirections.
    parts = _REDIRECTION.split(command)
    parts[::2] = [paths.map_text(part, os.path.lexists) for part in parts[::2]]
    return interpreters.keep_redirect("".join(parts), redirect), variables


def _replace_named_environments(
    command: str, environ: Mapping[str, str], paths: PathMap, originals: set[Path], temp_dir: Path
) -> str:
    """Redirect the command to a private copy of each named virtual environment that has the project installed."""
    copies: dict[Path, Path] = {}

    def replace_match(match: re.Match[str]) -> str:
        named = Template(re.sub("^~", "${HOME}", match[0]).replace('"', "")).safe_substitute(environ)
        environment = real_path(Path(named))
        if not (Path(named).is_absolute() and (environment / "pyvenv.cfg").is_file()):
            return match[0]
        if not any(environments.loads_code_from(environment, one) for one in originals):
            return match[0]
        if environment not in copies:
            copies[environment] = paths.map_path(Path(named))
            if copies[environment] == Path(named) or not copies[environment].exists():
                copies[environment] = temp_dir / f"named-{len(copies)}"
                environments.copy_environment(environment, copies[environment], paths, environments.copy_file)
        return str(copies[environment]) + '"' * match[0].count('"')

    return _NAMED_ENVIRONMENT.sub(replace_match, command)


def _replace_entry(entry: Path, paths: PathMap, originals: set[Path], temp_dir: Path) -> Iterator[Path]:
    """Yield the folders that replace one entry of PATH. Include folders that the command may create later."""
    if not entry.is_absolute():
        yield entry
        return
    mapped = paths.map_path(entry)
    environment = real_path(entry.parent)
    if mapped != entry:
        yield mapped
    if (environment / "pyvenv.cfg").is_file():
        if mapped == entry and not any(environments.loads_code_from(environment, one) for one in originals):
            yield entry
        elif mapped == entry or not mapped.exists():
            environments.copy_environment(environment, temp_dir, paths, environments.copy_file)
            yield temp_dir / entry.name
    elif mapped == entry:
        yield from _shadow_links(entry, paths, temp_dir)
        yield entry


def _shadow_links(entry: Path, paths: PathMap, temp_dir: Path) -> list[Path]:
    """Shadow programs that link into an original checkout (as after `npm link`) with scripts that run the copy."""
    links: dict[str, Path] = {}
    with suppress(OSError), os.scandir(entry) as programs:  # PATH may name folders that do not exist
        links = {program.name: real_path(Path(program)) for program in programs if program.is_symlink()}
    for name, target in links.items():
        if any(target.is_relative_to(old) and old != new for old, new in paths.folders.items()):
            temp_dir.mkdir(exist_ok=True)
            # Use a script, because a shell would skip a dangling link and run the original.
            (temp_dir / name).write_text(f'#!/bin/sh\nexec {shlex.quote(str(paths.map_path(target)))} "$@"\n', "utf-8")
            (temp_dir / name).chmod(0o700)
    return [temp_dir] if temp_dir.exists() else []


def _write_redirect(paths: PathMap, temp_dir: Path) -> Path:
    """Install the import hook for interpreters outside a copied environment (Poetry, Hatch, conda, the system)."""
    folder = temp_dir / "python"
    folder.mkdir()
    shutil.copyfile(import_redirect.__file__, folder / "sitecustomize.py")
    (folder / "folders.json").write_text(json.dumps(list(paths.folders.items()), default=str), encoding="utf-8")
    return folder
