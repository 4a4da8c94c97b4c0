"""Making a command that runs in a copy or in another worktree use that folder's code, and not the original's."""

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
from cortex.code.trees.git_layout import real_path

# Each makes a package manager install into an environment other than the folder's own.
_ENVIRONMENT_VARIABLES = ("VIRTUAL_ENV", "UV_PROJECT_ENVIRONMENT")
_REDIRECTION = re.compile(r"(>\s*\S+)")
# What comes before `/bin/` in an absolute path, which may start with `~` or a variable.
_NAMED_ENVIRONMENT = re.compile(r"""(?<![\w.}/-])(?:~|\$\{?\w+\}?"?|/)[^\s'":;&|()]*?(?=/bin/)""")


def isolate_command(
    command: str, environ: Mapping[str, str], folder: Path, originals: Iterable[Path], spare: Path
) -> tuple[str, dict[str, str]]:
    """The command and its variables, pointed from the `originals` to `folder`. `spare` is an empty temporary folder.

    Raises OSError and Unavailable.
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
        for new in _replace_entry(Path(entry), paths, originals, spare / str(number))
    ]
    redirect = _write_redirect(paths, spare)
    variables["PATH"] = os.pathsep.join(search_path)
    variables["PATH"] = interpreters.guard_search_path(variables, folder, originals, redirect)
    variables["PYTHONPATH"] = os.pathsep.join(filter(None, [str(redirect), variables.get("PYTHONPATH")]))
    command = _replace_named_environments(command, environ, paths, originals, spare)
    interpreters.require_redirectable(command, originals)
    # Files that the folder lacks, such as ignored data, are still read from the original. Output still goes there.
    parts = _REDIRECTION.split(command)
    parts[::2] = [paths.map_text(part, os.path.lexists) for part in parts[::2]]
    return interpreters.keep_redirect("".join(parts), redirect), variables


def _replace_named_environments(
    command: str, environ: Mapping[str, str], paths: PathMap, originals: set[Path], spare: Path
) -> str:
    """Point a command that names a program of a virtual environment with the project at a private copy of that."""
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
                copies[environment] = spare / f"named-{len(copies)}"
                environments.copy_environment(environment, copies[environment], paths, environments.copy_file)
        return str(copies[environment]) + '"' * match[0].count('"')

    return _NAMED_ENVIRONMENT.sub(replace_match, command)


def _replace_entry(entry: Path, paths: PathMap, originals: set[Path], spare: Path) -> Iterator[Path]:
    """What takes the place of one folder of PATH. A folder may come to exist while the command runs."""
    if not entry.is_absolute():
        yield entry
        return
    mapped, environment = paths.map_path(entry), real_path(entry.parent)
    if mapped != entry:
        yield mapped
    if (environment / "pyvenv.cfg").is_file():
        if mapped == entry and not any(environments.loads_code_from(environment, one) for one in originals):
            yield entry
        elif mapped == entry or not mapped.exists():
            environments.copy_environment(environment, spare, paths, environments.copy_file)
            yield spare / entry.name
    elif mapped == entry:
        yield from _shadow_links(entry, paths, spare)
        yield entry


def _shadow_links(entry: Path, paths: PathMap, spare: Path) -> list[Path]:
    """Programs that are links into an original, as `npm link` makes them, get namesakes that lead to the folder."""
    links: dict[str, Path] = {}
    with suppress(OSError), os.scandir(entry) as programs:  # PATH may name folders that do not exist
        links = {program.name: real_path(Path(program)) for program in programs if program.is_symlink()}
    for name, target in links.items():
        if any(target.is_relative_to(old) and old != new for old, new in paths.folders.items()):
            spare.mkdir(exist_ok=True)
            # A script, since a shell would skip a dangling link and run the original.
            (spare / name).write_text(f'#!/bin/sh\nexec {shlex.quote(str(paths.map_path(target)))} "$@"\n', "utf-8")
            (spare / name).chmod(0o700)
    return [spare] if spare.exists() else []


def _write_redirect(paths: PathMap, spare: Path) -> Path:
    """For the interpreters that are not in a copied environment: those of Poetry, Hatch, conda or the system."""
    folder = spare / "python"
    folder.mkdir()
    shutil.copyfile(import_redirect.__file__, folder / "sitecustomize.py")
    (folder / "folders.json").write_text(json.dumps(list(paths.folders.items()), default=str), encoding="utf-8")
    return folder
