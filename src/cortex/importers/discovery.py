"""Discovery of importable rules, memories and decision records in a project and in the user's home folder."""

import glob
import hashlib
import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.base.system import client_folders
from cortex.errors import CortexError
from cortex.importers import document_names, file_kinds, files, readers, rule_imports
from cortex.importers.items import Item, sanitize_label
from cortex.importers.notes import decisions, markdown
from cortex.importers.sources.folders import AGENT_FOLDERS, PROGRAM_FOLDERS, SkippedFile, find_boilerplate_reason
from cortex.settings import project_detection
from cortex.settings.document_naming import NamingContext, escape_name

DISCOVER_FOLDERS_MAX = 20_000
# Claude Code and Gemini CLI follow imports this far.
DISCOVER_IMPORT_DEPTH_MAX = 5

_BELOW = r"(?:.+/)?[^/]+"
# Patterns that identify each kind of file by its path within a project.
_KINDS = {
    "Claude Code": rf"CLAUDE(?:\.local)?\.md|\.claude/rules/{_BELOW}\.md",
    "AGENTS.md": r"AGENTS(?:\.override)?\.md",
    "Gemini CLI": r"GEMINI\.md",
    "Cursor": rf"\.cursorrules|\.cursor/rules/{_BELOW}\.mdc",
    "Windsurf": rf"\.windsurfrules|\.(?:windsurf|devin)/rules/{_BELOW}\.md",
    "Copilot": rf"\.github/(?:copilot-instructions\.md|instructions/{_BELOW}\.instructions\.md)",
    "Cline": rf"\.clinerules(?:/(?!(?:workflows|hooks|skills)/){_BELOW}\.(?:md|txt))?",
    "memory bank": rf"(?:memory[-_]bank|cline_docs)/{_BELOW}\.md",
    "Roo Code": rf"\.roorules(?:-[\w-]+)?|\.roo/rules(?:-[^/]+)?/{_BELOW}\.(?:md|txt)",
    "Kilo Code": rf"\.kilocoderules|\.kilocode/rules(?:-[^/]+)?/{_BELOW}\.(?:md|txt)",
    "Kiro": rf"\.kiro/steering/{_BELOW}\.md",
    "Junie": rf"\.junie/(?:guidelines|playbook|rules/{_BELOW})\.md",
    "Amazon Q": rf"AmazonQ\.md|\.amazonq/rules/{_BELOW}\.md",
    "Continue": rf"\.continuerules|\.continue/rules/{_BELOW}\.md",
    "Augment": rf"\.augment-guidelines|\.augment/(?:guidelines|rules/{_BELOW})\.md",
    "Trae": rf"\.trae/rules/{_BELOW}\.md",
    "Goose": r"\.goosehints",
    "decision": (
        rf"{decisions.FOLDER_NAMES}(?:/(?:(?!templates?/)[^/]+/)?(?!(?i:template|readme|index)\.)[^/]+)?"
        r"\.(?:md|org|rst|adoc|asciidoc)"
    ),
}
_NAMES = tuple(_KINDS)
_README = "decisions in it"
_KIND = re.compile(f"(?:.+/)?(?:{'|'.join(f'({pattern})' for pattern in _KINDS.values())})")
# User-level files, relative to each client's configuration folder.
_USER_FILES = (
    ("Claude Code", "claude", "CLAUDE.md"),
    ("Claude Code", "claude", "rules/**/*.md"),
    ("Codex", "codex", "AGENTS.md"),
    ("Gemini CLI", "gemini", "GEMINI.md"),
    ("Windsurf", "devin", "AGENTS.md"),
    ("Windsurf", "home", ".codeium/windsurf/memories/global_rules.md"),
    ("Copilot", "copilot", "instructions/**/*.instructions.md"),
    ("Cline", "home", "Documents/Cline/Rules/**/*.md"),
    ("Cline", "home", "Cline/Rules/**/*.md"),
    ("Roo Code", "home", ".roo/rules/**/*.md"),
    ("Kilo Code", "home", ".kilocode/rules/**/*.md"),
    ("Kiro", "kiro", "steering/**/*.md"),
    ("Goose", "goose", ".goosehints"),
    ("Augment", "home", ".augment/rules/**/*.md"),
)
# Claude Code's automatic memory. There is one per main checkout, or per folder that it was started in.
NOTES_KIND = "Claude Code's memory"
_NOTES = (NOTES_KIND, "claude", "projects/*/memory/*.md")
_LEFT_OUT = PROGRAM_FOLDERS | {"vendor", "target", "dist", "build"}

# Matches a line that only refers to a file: `@AGENTS.md` or `- [Tests](tests.md)`. An index may add a summary.
_REFERENCE = re.compile(r"@\S+|(?:[-*] )?\[[^\]]*\]\([^)\s]+\.md\)")
_INDEX = "MEMORY.md"


class Discovered(Struct, frozen=True, kw_only=True):
    """A file to import, with its kind, format and project. `imported_by` is the file whose `@path` names it."""

    path: Path
    kind: str
    format: str
    project: str
    imported_by: Path | None = None
    # `ingest/privacy` decides these. A doubtful file is private only because git could not be asked.
    is_private: bool = True
    is_doubtful: bool = False


def discover(
    here: NamingContext, mark_shared: Callable[[list[Discovered]], list[Discovered]] = list
) -> tuple[list[Discovered], list[SkippedFile]]:
    """Return the files to import for this user and folder, in a stable order. Also return the skipped files."""
    candidates = [each for own in _USER_FILES for each in _find_user_files(here.home, *own, project_detection.USER)]
    skipped = list[SkippedFile]()
    if here.root is not None:
        kind, client, pattern = _NOTES
        checkout = project_detection.find_checkout(here.root, home=here.home)
        for folder in dict.fromkeys((checkout.root if checkout else here.root, here.root, here.folder)):
            slug = re.sub(r"[^A-Za-z0-9]", "-", str(folder))
            candidates += _find_user_files(here.home, kind, client, pattern.replace("*", slug, 1), here.project)
        candidates += _find_project_files(here.root, here.project, skipped)
    candidates = mark_shared(_add_imported_files(candidates, here, skipped))
    # Of two files with the same content, the first is imported. A personal copy must not displace the team's file.
    candidates.sort(key=lambda each: each.is_private)
    return _filter_importable(candidates, skipped), skipped


def preview_facts(file: Discovered, skipped_places: Collection[str] = ()) -> list[str]:
    """Return a printable line for each fact of a file. The import itself reports a file that cannot be read."""
    name = escape_name(file.path.as_posix())[-limits.KEY_CHARS_MAX // 2 :]
    try:
        items = [each for each in readers.read(file.path, file.format, name=name) if isinstance(each, Item)]
    except CortexError:
        return []
    texts = (redact(each.content, credentials.find(each.content)) for each in items if each.where not in skipped_places)
    return [sanitize_label(" ".join(text.split())) for text in texts]


def find_vanished_documents(
    known: Iterable[str], skipped: Iterable[SkippedFile], here: NamingContext
) -> dict[str, Path]:
    """Find previously discovered documents that are now missing or skipped. Return their paths by name."""
    skipped_paths = {each.path for each in skipped if not each.unread}
    # Worktrees share a project, so a file that exists in another worktree has not vanished.
    trees = [] if here.root is None else [here.root, *project_detection.list_worktrees(here.root)]
    vanished: dict[str, Path] = {}
    for name in known:
        path = document_names.find_path(name, here)
        if path is None:
            continue
        if here.root in path.parents:
            within = path.relative_to(trees[0])
            is_discoverable = classify_path(within.as_posix()) is not None
            places = [tree / within for tree in trees]
        else:
            is_discoverable = _is_user_file(path, here.home)
            places = [path]
        if is_discoverable and (str(path) in skipped_paths or all(map(files.is_missing, places))):
            vanished[name] = path
    return vanished


def _add_imported_files(
    candidates: list[Discovered], here: NamingContext, skipped: list[SkippedFile]
) -> list[Discovered]:
    """Add the files that rule files import with `@path`, and those that these import in turn."""
    by_path = {each.path: each for each in candidates}
    importing = [each for each in candidates if each.kind not in {"decision", _README, _NOTES[0]}]
    refused: dict[Path, str] = {}
    for _ in range(DISCOVER_IMPORT_DEPTH_MAX):
        added = []
        for file in importing:
            boundary = None if file.project == project_detection.USER else here.root
            for target in rule_imports.list_imports(file.path, here.home):
                if target in by_path and by_path[target].kind != _README:
                    continue
                if reason := rule_imports.find_problem(target, file.path, boundary):
                    refused[target] = f"{file.path.name} imports it, but {reason}"
                    continue
                form = file_kinds.find_document_format(target.name) or "markdown"
                by_path[target] = structs.replace(file, path=target, format=form, imported_by=file.path)
                added.append(by_path[target])
        importing = added
    skipped += [SkippedFile(path=str(path), reason=reason) for path, reason in refused.items() if path not in by_path]
    return list(by_path.values())


def _find_user_files(home: Path, kind: str, client: str, pattern: str, project: str) -> Iterator[Discovered]:
    for path in sorted(_get_client_folder(home, client).glob(pattern)):
        yield Discovered(path=path, kind=kind, format="markdown", project=project)


def _is_user_file(path: Path, home: Path) -> bool:
    return any(
        # In fnmatch, `*` also matches slashes.
        fnmatchcase(
            path.as_posix(), f"{glob.escape(_get_client_folder(home, host).as_posix())}/{pattern.replace('**/', '')}"
        )
        for _, host, pattern in (*_USER_FILES, _NOTES)
    )


def _get_client_folder(home: Path, client: str) -> Path:
    folder = client_folders.locate_client_folders(home)[client]
    assert folder is not None, "every client that discovery searches has a folder on every platform"
    return project_detection.resolve_path(folder)


def _find_project_files(root: Path, project: str, skipped: list[SkippedFile]) -> Iterator[Discovered]:
    for path in _walk_files(root, skipped):
        kind = classify_path(path.relative_to(root).as_posix())
        if kind is None:
            continue
        if path.is_symlink() and (reason := _find_symlink_problem(project_detection.resolve_path(path), root)):
            skipped.append(SkippedFile(path=str(path), reason=reason))
            continue
        form = "decisions" if kind == _README else file_kinds.find_document_format(path.name) or "markdown"
        yield Discovered(path=path, kind=kind, format=form, project=project)


def _find_symlink_problem(target: Path, root: Path) -> str | None:
    """Return the reason not to follow a symlink, or None if it is safe.

    A repository's author must not be able to import arbitrary files from this machine, or private files in the checkout
    such as `.env`.
    """
    if not target.is_relative_to(root):
        return "it is a symlink to a file outside the project"
    within = target.relative_to(root).as_posix()
    return (
        None if classify_path(within) else f"it is a symlink to {within}, which is not a rule file or decision record"
    )


def classify_path(within: str) -> str | None:
    """Return the kind of file at a project-relative path, or None if discovery ignores it."""
    if within.lower() == "readme.md":
        return _README
    matched = _KIND.fullmatch(within)
    return None if matched is None else _NAMES[(matched.lastindex or 1) - 1]


def _walk_files(root: Path, skipped: list[SkippedFile]) -> Iterator[Path]:
    for number, (current, folders, names) in enumerate(os.walk(root)):
        if number == DISCOVER_FOLDERS_MAX:
            skipped.append(
                SkippedFile(
                    path=current, reason=f"stopped after {number} folders: run discovery inside the remaining ones"
                )
            )
            return
        here = Path(current)
        folders[:] = sorted(name for name in folders if should_enter(here / name, skipped))
        yield from (here / name for name in sorted(names))


def should_enter(folder: Path, skipped: list[SkippedFile]) -> bool:
    name = folder.name
    if name in _LEFT_OUT or (name.startswith(".") and name not in AGENT_FOLDERS):
        return False
    if os.access(folder / ".git", os.F_OK):  # `exists` raises if the folder is not accessible
        skipped.append(SkippedFile(path=str(folder), reason="a separate repository: run discovery inside it"))
        return False
    return True


def _filter_importable(candidates: list[Discovered], skipped: list[SkippedFile]) -> list[Discovered]:
    importable: list[Discovered] = []
    known: dict[Path | bytes, Path] = {}
    for candidate in candidates:
        unread = False
        try:
            reason = _find_skip_reason(candidate, known)
        except CortexError as error:
            reason = error.message
            unread = True
        except OSError as error:
            reason = f"it cannot be read ({error.strerror})"
            unread = True
        if reason is None:
            importable.append(candidate)
        else:
            skipped.append(SkippedFile(path=str(candidate.path), reason=reason, unread=unread))
    return importable


def _find_skip_reason(candidate: Discovered, known: dict[Path | bytes, Path]) -> str | None:
    """Return the reason to skip a file, or None. `known` indexes earlier files by resolved path and content hash.

    Raises CortexError or OSError if the file cannot be read.
    """
    if reason := find_boilerplate_reason(candidate.path):
        return reason
    files.check_size(candidate.path)
    data = files.read_whole(candidate.path, limits.IMPORT_MARKDOWN_BYTES_MAX)
    place = project_detection.resolve_path(candidate.path)
    digest = hashlib.sha256(data).digest()
    for mark, same in ((place, "links to"), (digest, "has the same content as")):
        if mark in known:
            return f"it {same} {Path(os.path.relpath(known[mark], candidate.path.parent)).as_posix()}"
    known[place] = known[digest] = candidate.path
    lines = list(filter(None, map(str.strip, data.decode("utf-8", "replace").splitlines())))
    if not lines or _has_only_references(lines, is_index=candidate.path.name == _INDEX):
        return "it only refers to other files" if lines else "it is empty"
    status = markdown.read_ended_status(candidate.path) if candidate.kind == "decision" else None
    return status and f"its decision is {status}"


def _has_only_references(lines: list[str], *, is_index: bool) -> bool:
    """Check whether the lines hold only references and their headings. Any other heading may state a rule."""
    refers = [bool((_REFERENCE.match if is_index else _REFERENCE.fullmatch)(line)) for line in lines]
    return refers[-1] and all(
        refers[number] or (line.startswith("#") and (number == 0 or refers[number + 1]))
        for number, line in enumerate(lines)
    )
