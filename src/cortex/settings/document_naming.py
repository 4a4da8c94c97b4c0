"""The names of imported documents, as used in the fact keys and sources of their sections (`name#heading`).

A file is named by its path in its repository. If it is imported into a different project, the name starts with the
repository's project: `owner/repo:AGENTS.md`. Outside repositories, the name is the path in the project's folder, or
else the absolute path. A path in a home folder begins with `~/`. In a shared memory, its owner comes first:
`ann@laptop:~/.claude/CLAUDE.md`.

A renamed project is still the repository's own if its settings file records the rename.
"""

import re
from pathlib import Path

from msgspec import Struct

from cortex.base.system import files, machine
from cortex.settings import project_detection
from cortex.settings.settings import REPOSITORY_FILE, REPOSITORY_SETTINGS_BYTES_MAX
from cortex.settings.table import Settings

_NOT_PLAIN = re.compile(r"[^\w.-]+")


class NamingContext(Struct, frozen=True, kw_only=True):
    """The context for naming files: the working directory, its root, the home folder and the target project.

    `root` is None in a home folder or at the top of a disk. `own` is the project that the root itself belongs to.
    `whose` is the owner prefix for files outside repositories, if one is needed.
    """

    folder: Path
    root: Path | None
    own: str
    home: Path
    project: str
    whose: str


def build_naming_context(folder: Path, project: str, *, shared: bool) -> NamingContext:
    """Return the context for `project` in `folder`. In a `shared` memory, home paths get an owner prefix."""
    home = project_detection.resolve_path(project_detection.find_user_home() or Path("/"))
    folder = project_detection.resolve_path(folder)
    root = project_detection.find_repository_root(folder, home=home) or folder
    person = "@".join(_NOT_PLAIN.sub("-", name) for name in (machine.get_user_name(), machine.get_machine_name()))
    return NamingContext(
        folder=folder,
        root=None if root in (home, Path(root.anchor)) else root,
        own=project_detection.detect(root, home=home),
        home=home,
        project=project,
        whose=f"{person}:" if shared else "",
    )


def build_place_naming(settings: Settings, folder: Path, project: str) -> NamingContext:
    """Return the context in which the memory names its documents. A server's are named like those of any team."""
    return build_naming_context(folder, project, shared=settings.place.server is not None)


def name_document(path: Path, context: NamingContext) -> str:
    """Return a file's document name. It does not depend on the working directory and is unique to the file."""
    path = project_detection.resolve_path(path)
    return list_folder_prefixes(path.parent, context)[0] + escape_name(path.name)


def list_places(name: str) -> set[str]:
    """Return a document's name, and the names of the folders above it."""
    return {name, *(name[:end] for end, character in enumerate(name) if character == "/")}


def list_folder_prefixes(folder: Path, context: NamingContext) -> list[str]:
    """Return the name prefix for the files in a resolved folder, then the prefixes that older Cortex versions used.

    For a file outside repositories, older versions based the name on the folder from which it was imported.
    """
    root = project_detection.find_repository_root(folder, home=context.home)
    if root is not None:
        return [get_project_prefix(root, context) + _format_relative_path(root, folder)]
    if context.home.parent != context.home and folder.is_relative_to(context.home):
        prefixes = [f"{context.whose}~/{_format_relative_path(context.home, folder)}"]
    else:
        prefixes = [f"{context.whose}{escape_name(folder.as_posix()).rstrip('/')}/"]
    for above in (folder, *folder.parents):
        if above not in (context.home, above.parent) and context.project != project_detection.USER:
            project = get_project_prefix(above, context)
            prefixes.insert(len(prefixes) if project else 0, project + _format_relative_path(above, folder))
    return prefixes


def escape_name(name: str) -> str:
    if name.isprintable():
        return name
    return "".join(char if char.isprintable() else _escape_character(char) for char in name)


def _escape_character(char: str) -> str:
    is_raw_byte = "\udc80" <= char <= "\udcff"  # Python's representation of a non-UTF-8 byte in a file name
    return "%" + char.encode("utf-8", "surrogateescape" if is_raw_byte else "surrogatepass").hex("%").upper()


def _format_relative_path(root: Path, folder: Path) -> str:
    return "".join(f"{escape_name(part)}/" for part in folder.relative_to(root).parts)


def get_project_prefix(root: Path, context: NamingContext) -> str:
    root_project = context.own if root == context.root else project_detection.detect(root, home=context.home)
    is_own = root_project == context.project or _has_rename(root, root_project, context.project)
    return "" if is_own else f"{root_project}:"


def format_rename(own: str, project: str) -> str:
    """Return the line of a settings file that records a rename. Users' repositories have it in this form.

    It names the repository, so that a copy of the file has no effect in another one.
    """
    return f'# cortex: keep the document names of "{own}" in "{project}"'


def _has_rename(root: Path, own: str, project: str) -> bool:
    try:
        content = files.read_start(root / REPOSITORY_FILE, REPOSITORY_SETTINGS_BYTES_MAX)
    except OSError, ValueError:
        return False
    return format_rename(own, project).casefold() in content.decode("utf-8", "replace").casefold()
