"""What documents are called in the keys and sources of their sections, `name#heading`, and where they lie.

A file goes by its path in its repository, in another project than that one's with its name before it:
`owner/repo:AGENTS.md`. Outside repositories it goes by its path in the folder that is the project, or else by its whole
path. What lies in a home begins with `~/`, and in a memory that others use too with whose it is:
`ann@laptop:~/.claude/CLAUDE.md`.
"""

import re
from pathlib import Path

from msgspec import Struct

from cortex.base.system import machine
from cortex.settings import project_detection

_NOT_PLAIN = re.compile(r"[^\w.-]+")


class NamingContext(Struct, frozen=True, kw_only=True):
    """Where somebody stands who names files: the folder and the root round it, the home, the project they go to.

    There is no `root` in a home or at the top of a disk, where nothing is one project; `own` is the project that a root
    is by itself. `whose` stands before what lies outside of repositories, where that is needed.
    """

    folder: Path
    root: Path | None
    own: str
    home: Path
    project: str
    whose: str


def naming_context(folder: Path, project: str, *, shared: bool) -> NamingContext:
    """Who works on `project` in `folder`. In a `shared` memory a home is one of many."""
    home, folder = (
        project_detection.resolve_path(project_detection.user_home() or Path("/")),
        project_detection.resolve_path(folder),
    )
    root = project_detection.repository_root(folder, home=home) or folder
    person = "@".join(_NOT_PLAIN.sub("-", name) for name in (machine.user_name(), machine.machine_name()))
    return NamingContext(
        folder=folder,
        root=None if root in (home, Path(root.anchor)) else root,
        own=project_detection.detect(root, home=home),
        home=home,
        project=project,
        whose=f"{person}:" if shared else "",
    )


def document_name(path: Path, here: NamingContext) -> str:
    """What a file is called, from whichever folder it is imported. Two READMEs are two documents."""
    path = project_detection.resolve_path(path)
    return folder_prefixes(path.parent, here)[0] + escape_name(path.name)


def folder_prefixes(folder: Path, here: NamingContext) -> list[str]:
    """How the names of the files in a resolved folder begin, and after that how they began in earlier versions.

    Those named a file outside repositories after the folder from which it was imported.
    """
    root = project_detection.repository_root(folder, home=here.home)
    if root is not None:
        return [project_prefix(root, here) + _path_below(root, folder)]
    if here.home.parent != here.home and folder.is_relative_to(here.home):
        prefixes = [f"{here.whose}~/{_path_below(here.home, folder)}"]
    else:
        prefixes = [f"{here.whose}{escape_name(folder.as_posix()).rstrip('/')}/"]
    for above in (folder, *folder.parents):
        if above not in (here.home, above.parent) and here.project != project_detection.USER:
            project = project_prefix(above, here)
            prefixes.insert(len(prefixes) if project else 0, project + _path_below(above, folder))
    return prefixes


def escape_name(name: str) -> str:
    """A name with `%C2%A0` and the like for the characters that a key cannot hold."""
    if name.isprintable():
        return name
    return "".join(char if char.isprintable() else _escape_character(char) for char in name)


def _escape_character(char: str) -> str:
    is_raw_byte = "\udc80" <= char <= "\udcff"  # how Python holds a byte of a file name that is not UTF-8
    return "%" + char.encode("utf-8", "surrogateescape" if is_raw_byte else "surrogatepass").hex("%").upper()


def _path_below(root: Path, folder: Path) -> str:
    return "".join(f"{escape_name(part)}/" for part in folder.relative_to(root).parts)


def project_prefix(root: Path, here: NamingContext) -> str:
    """What stands before the paths of a repository that is not the current project."""
    own = here.own if root == here.root else project_detection.detect(root, home=here.home)
    return "" if own == here.project else f"{own}:"
