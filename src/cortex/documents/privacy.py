"""The privacy rule for files, which applies to every way in.

- A file that Cortex finds by itself is shared only if the project's repository tracks it. Any other is private.
- A file that the user names is shared, unless git ignores it, or it has personal rules or conversations.
- In documents and plain text, the text between `<private>` and `</private>` is not imported.
"""

import os
from collections.abc import Collection, Sequence
from pathlib import Path

from msgspec import structs

from cortex.base.sensitive import private_tags
from cortex.documents.formats import discovery, private_text
from cortex.documents.formats.discovery import Discovered, GitFiles
from cortex.documents.formats.sources import ignore_rules
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.documents.watchlist import checkouts
from cortex.settings.document_naming import NamingContext
from cortex.settings.project_detection import USER, find_repository_root, resolve_path

IGNORED_NOTICE = "this file is personal, or git ignores it or its folder, so it stays on this machine"
TRANSCRIPT_NOTICE = "conversations stay on this machine"
MARKED_NOTICE = "text marked with <private> is left out"
GIT_FAILED = "git cannot say whether it is tracked, so it is not shared: check that `git status` works"

# Windows limits the length of a command line.
_PATHS_PER_CALL = 100


def discover_files(naming: NamingContext, git_files: GitFiles | None) -> tuple[list[Discovered], list[SkippedFile]]:
    """Return the files that discovery finds, each with its destination, and the skipped ones."""
    return discovery.discover(naming, lambda candidates: _mark_tracked(candidates, naming.root), git_files)


def list_git_files(root: Path | None, *, with_untracked: bool = True) -> GitFiles | None:
    """List a repository's files, except those that git ignores. Return None outside git, or if it fails."""
    if root is None or not os.access(root / ".git", os.F_OK):
        return None
    untracked = ("--others", "--exclude-standard") if with_untracked else ()
    output = checkouts.run_git(root, "-c", "core.fsmonitor=false", "ls-files", "-z", "--cached", *untracked)
    return None if output is None else GitFiles(os.fsdecode(output).split("\0")[:-1])


def _mark_tracked(candidates: list[Discovered], root: Path | None) -> list[Discovered]:
    if root is None or not os.access(root / ".git", os.F_OK):
        return candidates
    # The user's rules and a client's notes are personal even in a repository of dotfiles.
    own = {each.path for each in candidates if each.project != USER and each.kind != discovery.NOTES_KIND}
    entries = {path: find_linked_folder(path, root) for path in own}
    tracked = find_tracked(root, {*entries.values(), *map(resolve_path, own)})
    if tracked is None:
        return [structs.replace(each, is_doubtful=each.path in own) for each in candidates]
    shared = {path for path in own if entries[path] in tracked and resolve_path(path) in tracked}
    return [structs.replace(each, is_private=each.path not in shared) for each in candidates]


def find_linked_folder(path: Path, root: Path) -> Path:
    """Return the link to a folder that a path leads through, or else the path. Git tracks only the link."""
    inside = (folder for folder in reversed(path.parents) if root in folder.parents)
    return next(filter(os.path.islink, inside), path)


def find_tracked(root: Path, paths: Collection[Path]) -> set[Path] | None:
    """Return the tracked files at or below these paths, or None if git is missing or fails."""
    names = sorted(path.relative_to(root).as_posix() for path in paths if path.is_relative_to(root))
    tracked: set[Path] = set()
    for start in range(0, len(names), _PATHS_PER_CALL):
        listing = ("-c", "core.fsmonitor=false", "--literal-pathspecs", "ls-files", "-z", "--")
        output = checkouts.run_git(root, *listing, *names[start : start + _PATHS_PER_CALL])
        if output is None:
            return None
        tracked.update(root / os.fsdecode(name) for name in output.split(b"\0") if name)
    return tracked


def find_ignored(paths: Sequence[Path], home: Path) -> list[Path]:
    """Return the files and folders that git ignores. A link counts as its target."""
    ignored = []
    for path in paths:
        target = resolve_path(path)
        root = find_repository_root(target.parent, home=home)
        if root is None or not ignore_rules.is_ignored_in(root, target):
            continue
        tracked = find_tracked(root, [target]) or set()
        # A folder has one destination, so a single untracked file keeps it private.
        if target not in tracked and not (tracked and all(one in tracked or one.is_dir() for one in target.rglob("*"))):
            ignored.append(path)
    return ignored


def is_personal(path: Path, home: Path) -> bool:
    """Check for a client's file or folder in the user's home, or an untracked file such as `CLAUDE.local.md`."""
    places = {resolve_path(path), resolve_path(path.parent) / path.name}  # it may be a link to the user's dotfiles
    if os.path.isdir(path):  # noqa: PTH112 - never raises
        places = {place / name for place in places for name in ("CLAUDE.md", "AGENTS.md", "GEMINI.md", "*/memory/*.md")}
    return is_untracked_local(path) or any(discovery.is_user_file(place, home) for place in places)


def is_untracked_local(path: Path) -> bool:
    return path.name.lower().endswith(".local.md") and not find_tracked(path.parent, [path])


def remove_marked_text(text: str, gap: str = "") -> str:
    """Return a document without its `<private>` parts. A tag without its partner hides everything on that side."""
    if not private_tags.may_have_tag(text):
        return text
    return private_text.split_private(private_tags.mask_mentions(text), gap)[0].replace(private_tags.MASK, "<")


def has_unmatched_tag(text: str) -> bool:
    return private_tags.has_unmatched_tag(private_tags.mask_mentions(text))
