"""Where people and agents wrote down what they know: rules, memories and decisions round a folder, and a person's own.

Nothing is taken in here.
"""

import glob
import hashlib
import os
import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from msgspec import Struct

from cortex.base import limits
from cortex.base.system import client_folders
from cortex.errors import CortexError
from cortex.importers import document_names, files
from cortex.importers.document_names import NamingContext
from cortex.importers.notes import decisions, markdown
from cortex.importers.sources.folders import AGENT_FOLDERS, PROGRAM_FOLDERS, SkippedFile, boilerplate_reason
from cortex.settings import project_detection

DISCOVER_FOLDERS_MAX = 20_000

_BELOW = r"(?:.+/)?[^/]+"
# What a file is, by its path within a project.
_KINDS = {
    "Claude Code": rf"CLAUDE(?:\.local)?\.md|\.claude/rules/{_BELOW}\.md",
    "AGENTS.md": r"AGENTS(?:\.override)?\.md",
    "Gemini CLI": r"GEMINI\.md",
    "Cursor": rf"\.cursorrules|\.cursor/rules/{_BELOW}\.mdc",
    "Windsurf": rf"\.windsurfrules|\.(?:windsurf|devin)/rules/{_BELOW}\.md",
    "Copilot": rf"\.github/(?:copilot-instructions\.md|instructions/{_BELOW}\.instructions\.md)",
    "decision": rf"{decisions.FOLDER_NAMES}(?:/(?:(?!templates?/)[^/]+/)?(?!(?i:template|readme|index)\.)[^/]+)?\.md",
}
_NAMES = tuple(_KINDS)
_README = "decisions in it"
_KIND = re.compile(f"(?:.+/)?(?:{'|'.join(f'({pattern})' for pattern in _KINDS.values())})")
# What belongs to the person, in the folder of a host.
_OWN = (
    ("Claude Code", "claude", "CLAUDE.md"),
    ("Claude Code", "claude", "rules/**/*.md"),
    ("Codex", "codex", "AGENTS.md"),
    ("Gemini CLI", "gemini", "GEMINI.md"),
    ("Windsurf", "devin", "AGENTS.md"),
    ("Windsurf", "home", ".codeium/windsurf/memories/global_rules.md"),
    ("Copilot", "copilot", "instructions/**/*.instructions.md"),
)
# What Claude Code noted by itself, by the main checkout of the repository or the folder in which it was started.
_NOTES = ("Claude Code's memory", "claude", "projects/*/memory/*.md")
_LEFT_OUT = PROGRAM_FOLDERS | {"vendor", "target", "dist", "build"}

# A line that only leads elsewhere: `@AGENTS.md`, or `- [Tests](tests.md)`. In an index a summary may follow.
_REFERENCE = re.compile(r"@\S+|(?:[-*] )?\[[^\]]*\]\([^)\s]+\.md\)")
_INDEX = "MEMORY.md"


class Discovered(Struct, frozen=True, kw_only=True):
    """A file to take in: what it is, how it is read, and the project that it belongs to."""

    path: Path
    kind: str
    format: str
    project: str


def discover(here: NamingContext) -> tuple[list[Discovered], list[SkippedFile]]:
    """What there is for who works here, in a fixed order; and what is passed over, with reasons."""
    found, passed = (
        [each for own in _OWN for each in _own(here.home, *own, project_detection.USER)],
        list[SkippedFile](),
    )
    if here.root is not None:
        kind, host, pattern = _NOTES
        checkout = project_detection.find_checkout(here.root, home=here.home)
        for folder in dict.fromkeys((checkout.root if checkout else here.root, here.root, here.folder)):
            slug = re.sub(r"[^A-Za-z0-9]", "-", str(folder))
            found += _own(here.home, kind, host, pattern.replace("*", slug, 1), here.project)
        found += _within(here.root, here.project, passed)
    return _worth(found, passed), passed


def vanished_documents(known: Iterable[str], passed: Iterable[SkippedFile], here: NamingContext) -> dict[str, Path]:
    """The imported documents that `discover` once found and has no more to take from: their names and places.

    They are gone, or among what it `passed` over.
    """
    over = {each.path for each in passed if not each.unread}
    # Worktrees share a project: what another branch has is not gone.
    trees = [] if here.root is None else [here.root, *project_detection.worktrees(here.root)]
    found: dict[str, Path] = {}
    for name in known:
        path = document_names.place(name, here)
        if path is None:
            continue
        if here.root in path.parents:
            within = path.relative_to(trees[0])
            sought, places = _kind(within.as_posix()) is not None, [tree / within for tree in trees]
        else:
            sought, places = _is_own(path, here.home), [path]
        if sought and (str(path) in over or all(map(files.is_missing, places))):
            found[name] = path
    return found


def _own(home: Path, kind: str, host: str, pattern: str, project: str) -> Iterator[Discovered]:
    for path in sorted(_folder(home, host).glob(pattern)):
        yield Discovered(path=path, kind=kind, format="markdown", project=project)


def _is_own(path: Path, home: Path) -> bool:
    """Whether `discover` would find a file there among the person's own."""
    return any(
        # Here an asterisk stands for folders as well.
        fnmatchcase(path.as_posix(), f"{glob.escape(_folder(home, host).as_posix())}/{pattern.replace('**/', '')}")
        for _, host, pattern in (*_OWN, _NOTES)
    )


def _folder(home: Path, host: str) -> Path:
    folder = client_folders.client_folders(home)[host]
    assert folder is not None, "every machine has the folders that are looked into"
    return project_detection.resolve_path(folder)


def _within(root: Path, project: str, passed: list[SkippedFile]) -> Iterator[Discovered]:
    for path in _walked(root, passed):
        kind = _kind(path.relative_to(root).as_posix())
        if kind is None:
            continue
        if path.is_symlink() and (reason := _astray(project_detection.resolve_path(path), root)):
            passed.append(SkippedFile(path=str(path), reason=reason))
            continue
        form = "decisions" if kind == _README else "markdown"
        yield Discovered(path=path, kind=kind, format=form, project=project)


def _astray(target: Path, root: Path) -> str | None:
    """Why a link is not followed, if it is not.

    Whoever wrote the repository does not decide what of this machine goes into a memory, nor what somebody keeps in
    the repository's folder for themselves, such as `.env`.
    """
    if not target.is_relative_to(root):
        return "it leads to a file outside of here"
    within = target.relative_to(root).as_posix()
    return None if _kind(within) else f"it leads to {within}, which is not written for agents"


def _kind(within: str) -> str | None:
    """What a file is by its path in a project; None for what nobody wrote for agents."""
    if within.lower() == "readme.md":
        return _README
    matched = _KIND.fullmatch(within)
    return None if matched is None else _NAMES[(matched.lastindex or 1) - 1]


def _walked(root: Path, passed: list[SkippedFile]) -> Iterator[Path]:
    """The files below a folder, without those of other repositories and of what programs put there."""
    for number, (at, folders, held) in enumerate(os.walk(root)):
        if number == DISCOVER_FOLDERS_MAX:
            passed.append(SkippedFile(path=at, reason=f"more than {number} folders: look into the rest from within"))
            return
        here = Path(at)
        folders[:] = sorted(name for name in folders if _entered(here / name, passed))
        yield from (here / name for name in sorted(held))


def _entered(folder: Path, passed: list[SkippedFile]) -> bool:
    name = folder.name
    if name in _LEFT_OUT or (name.startswith(".") and name not in AGENT_FOLDERS):
        return False
    if os.access(folder / ".git", os.F_OK):  # `exists` raises where a folder may not be entered
        passed.append(SkippedFile(path=str(folder), reason="another repository: run this there"))
        return False
    return True


def _worth(found: list[Discovered], passed: list[SkippedFile]) -> list[Discovered]:
    """Those that say something of their own."""
    kept: list[Discovered] = []
    known: dict[Path | bytes, Path] = {}
    for each in found:
        unread = False
        try:
            reason = _reason(each, known)
        except CortexError as error:
            reason, unread = error.message, True
        except OSError as error:
            reason, unread = f"it cannot be read ({error.strerror})", True
        if reason is None:
            kept.append(each)
        else:
            passed.append(SkippedFile(path=str(each.path), reason=reason, unread=unread))
    return kept


def _reason(each: Discovered, known: dict[Path | bytes, Path]) -> str | None:
    """Why a file is passed over, if it is. `known` has those before it, by their place and by what they say.

    Raises CortexError or OSError where it cannot be read.
    """
    if reason := boilerplate_reason(each.path):
        return reason
    files.check_size(each.path)
    data = files.read_whole(each.path, limits.IMPORT_MARKDOWN_BYTES_MAX)
    place, said = project_detection.resolve_path(each.path), hashlib.sha256(data).digest()
    for mark, same in ((place, "leads to"), (said, "says the same as")):
        if mark in known:
            return f"it {same} {Path(os.path.relpath(known[mark], each.path.parent)).as_posix()}"
    known[place] = known[said] = each.path
    lines = list(filter(None, map(str.strip, data.decode("utf-8", "replace").splitlines())))
    if not lines or _only_refers(lines, is_index=each.path.name == _INDEX):
        return "it only leads to other files" if lines else "it is empty"
    status = markdown.ended_status(each.path) if each.kind == "decision" else None
    return status and f"its decision is {status}"


def _only_refers(lines: list[str], *, is_index: bool) -> bool:
    """Whether there are only references, below a title or headings. Any other heading may be a rule."""
    refers = [bool((_REFERENCE.match if is_index else _REFERENCE.fullmatch)(line)) for line in lines]
    return refers[-1] and all(
        refers[number] or (line.startswith("#") and (number == 0 or refers[number + 1]))
        for number, line in enumerate(lines)
    )
