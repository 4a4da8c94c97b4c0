"""Discovery of importable rules, notes and decision records in a project and in the user's home folder."""

import glob
import hashlib
import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.rule_scopes import AGENT_FOLDERS, EVERYWHERE, RuleScope, Scopes, derive_scope, has_rule_name
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.base.system import client_folders
from cortex.documents.formats import document_names, file_kinds, files, note_paths, readers, rule_imports
from cortex.documents.formats.items import Item, sanitize_label
from cortex.documents.formats.notes import decisions, front_matter, markdown
from cortex.documents.formats.notes.properties import NoteProperties
from cortex.documents.formats.sources.folders import SkippedFile, find_boilerplate_reason, is_markdown
from cortex.errors import CortexError
from cortex.settings import project_detection
from cortex.settings.document_naming import NamingContext, escape_name, name_document

DISCOVER_FOLDERS_MAX = 20_000
DISCOVER_NOTES_MAX = 2_000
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
    "Serena": rf"\.serena/memories/{_BELOW}\.md",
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
REPOSITORY_NOTE = "note"
# The files of these kinds instruct no agent, so what they refer to does not count.
PASSIVE_KINDS = frozenset({"decision", _README, NOTES_KIND, REPOSITORY_NOTE})

UNTRACKED = "git does not track it"
TEST_DATA = "it belongs to a test, an example or a template"

# Matches a line that only refers to a file: `@AGENTS.md` or `- [Tests](tests.md)`. An index may add a summary.
_REFERENCE = re.compile(r"@\S+|(?:[-*] )?\[[^\]]*\]\([^)\s]+\.md\)")
_INDEX = "MEMORY.md"


class Discovered(Struct, frozen=True, kw_only=True):
    """A file to import, with its kind, format and project. `imported_by` links to it, or has its `@path`."""

    path: Path
    kind: str
    format: str
    project: str
    imported_by: Path | None = None
    # Empty unless links or imports make the file a rule, or give it other scopes than its own.
    scopes: Scopes = ()
    # `documents/privacy` decides these. A doubtful file is private only because git could not be asked.
    is_private: bool = True
    is_doubtful: bool = False


MarkShared = Callable[[list[Discovered]], list[Discovered]]


class GitFiles(NamedTuple):
    """The names of a repository's files that git does not ignore. `fetch` makes some of them readable."""

    names: Collection[str]
    fetch: Callable[[Collection[str]], None] = lambda _names: None


def discover(
    here: NamingContext, mark_shared: MarkShared = list, git_files: GitFiles | None = None, *, reads_home: bool = True
) -> tuple[list[Discovered], list[SkippedFile]]:
    """Return the files to import for this user and folder, in a stable order. Also return the skipped files.

    Without `git_files`, only rule files and decision records are found, by their exact names and usual places.
    """
    user_files = _USER_FILES if reads_home else ()
    candidates = [each for own in user_files for each in _find_user_files(here.home, *own, project_detection.USER)]
    skipped = list[SkippedFile]()
    if here.root is not None and not reads_home:
        candidates += _find_project_files(here.root, here.project, skipped)
    elif here.root is not None:
        kind, client, pattern = _NOTES
        checkout = project_detection.find_checkout(here.root, home=here.home)
        for folder in dict.fromkeys((checkout.root if checkout else here.root, here.root, here.folder)):
            slug = re.sub(r"[^A-Za-z0-9]", "-", str(folder))
            candidates += _find_user_files(here.home, kind, client, pattern.replace("*", slug, 1), here.project)
        candidates += _find_project_files(here.root, here.project, skipped)
        if moved := _find_moved_notes(here.home):
            notes = sorted(moved.glob("*.md"))
            candidates += [Discovered(path=path, kind=kind, format="markdown", project=here.project) for path in notes]
    candidates = mark_shared(candidates)
    if here.root is None or git_files is None:
        candidates = _add_referenced_files(candidates, here, mark_shared, skipped)
    else:
        candidates = _NoteSearch(here, here.root, git_files, mark_shared, skipped).extend(candidates)
    # Of two files with the same content, the first is imported. A personal copy must not displace the team's file,
    # nor a link its target, nor a note a rule.
    candidates.sort(key=lambda each: (each.kind == REPOSITORY_NOTE, each.is_private, _is_link(each.path)))
    return _filter_importable(candidates, here.root, skipped), skipped


class _NoteSearch:
    """A search of git's files for notes, and for the rules and decision records that a walk of the folders misses."""

    def __init__(
        self, here: NamingContext, root: Path, git_files: GitFiles, mark_shared: MarkShared, skipped: list[SkippedFile]
    ) -> None:
        self._here = here
        self._root = root
        self._git_files = git_files
        self._paths = note_paths.RepositoryPaths(git_files.names)
        self._mark_shared = mark_shared
        self._skipped = skipped

    def extend(self, walked: list[Discovered]) -> list[Discovered]:
        """Return the walked files without test data, and with everything that the search adds."""
        dummies = {each.path for each in walked if _is_dummy(each.kind, self._name(each.path))}
        self._skipped += [SkippedFile(path=str(path), reason=TEST_DATA) for path in sorted(dummies)]
        found = [each for each in walked if each.path not in dummies]
        kinds = {name: kind for name in sorted(self._git_files.names) if (kind := classify_any_case(name))}
        own = {name: kind for name, kind in kinds.items() if self._paths.is_own(name) and not _is_dummy(kind, name)}
        found += self._select(own, found)
        found = _add_referenced_files(found, self._here, self._mark_shared, self._skipped)
        rules = {self._name(each.path): each.path for each in found if each.kind not in PASSIVE_KINDS}
        texts = {name: rule_imports.read_rules(path) for name, path in rules.items() if name}
        return found + self._select(dict.fromkeys(self._paths.select_notes(texts), REPOSITORY_NOTE), found)

    def _name(self, path: Path) -> str:
        return path.relative_to(self._root).as_posix() if path.is_relative_to(self._root) else ""

    def _select(self, kinds: dict[str, str], found: list[Discovered]) -> list[Discovered]:
        """Return the named files that are new and safe to share. `kinds` has their kinds by name."""
        root = self._root
        known = {each.path for each in found} | {Path(each.path) for each in self._skipped}
        names = [name for name in kinds if root / name not in known]
        if len(names) > DISCOVER_NOTES_MAX:
            reason = f"stopped after {DISCOVER_NOTES_MAX} notes: import the others with `cortex import --follow`"
            self._skipped.append(SkippedFile(path=str(root / names[DISCOVER_NOTES_MAX]), reason=reason))
            del names[DISCOVER_NOTES_MAX:]
        self._git_files.fetch(names)
        existing = (name for name in names if os.path.lexists(root / name))
        selected = []
        for file in self._mark_shared([_describe(root / name, kinds[name], self._here.project) for name in existing]):
            if problem := _find_note_problem(file, root):
                self._skipped.append(SkippedFile(path=str(file.path), reason=problem, unread=file.is_doubtful))
            else:
                selected.append(file)
        return selected


def _is_dummy(kind: str, within: str) -> bool:
    """Check for test data that would count for the whole project. A rule file applies only to its own folder."""
    return kind in {"decision", "memory bank"} and note_paths.is_test_data(within)


def _find_note_problem(file: Discovered, root: Path) -> str | None:
    if reason := rule_imports.find_problem(project_detection.resolve_path(file.path), root, root):
        return reason
    if file.kind == REPOSITORY_NOTE and _is_link(file.path):
        return "it is a symlink"
    if is_secret_file(file.path.name):
        return "it is a secrets file"
    return UNTRACKED if file.is_private else None


def map_scopes(discovered: Iterable[Discovered], here: NamingContext) -> dict[str, list[RuleScope]]:
    """Return the inherited scopes by document name. Files outside repositories are private, so they have no owner."""
    return {
        name_document(each.path, structs.replace(here, whose="")): list(each.scopes)
        for each in discovered
        if each.scopes
    }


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
    known: Iterable[str], skipped: Iterable[SkippedFile], here: NamingContext, followed: Collection[str]
) -> dict[str, Path]:
    """Find previously discovered documents that are now missing or skipped. Return their paths by name.

    A note or test data counts only if discovery `followed` it. Otherwise the user imported it by hand.
    """
    reasons = {each.path: each.reason for each in skipped if not each.unread}
    # Worktrees share a project, so a file that exists in another worktree has not vanished.
    trees = [] if here.root is None else [here.root, *project_detection.list_worktrees(here.root)]
    vanished: dict[str, Path] = {}
    for name in known:
        path = document_names.find_path(name, here)
        if path is None:
            continue
        if here.root in path.parents:
            within = path.relative_to(trees[0])
            is_left_out = reasons.get(str(path)) in {UNTRACKED, TEST_DATA}
            is_discoverable = name in followed or (classify_path(within.as_posix()) is not None and not is_left_out)
            places = [tree / within for tree in trees]
        else:
            is_discoverable = is_user_file(path, here.home)
            places = [path]
        if is_discoverable and (str(path) in reasons or all(map(files.is_missing, places))):
            vanished[name] = path
    return vanished


def _add_referenced_files(
    candidates: list[Discovered],
    here: NamingContext,
    mark_shared: MarkShared,
    skipped: list[SkippedFile],
) -> list[Discovered]:
    """Add the files that rule files link to or import with `@path`, and those that these lead to in turn."""
    by_path = {each.path: each for each in candidates}
    references = []
    refused: dict[Path, str] = {}
    waiting = list(by_path.values())
    for _ in range(DISCOVER_IMPORT_DEPTH_MAX + 1):  # the first step may be a link
        steps = [(file, reference) for file in waiting for reference in _list_references(file, here)]
        targets = mark_shared([_describe_target(file, reference.target) for file, reference in steps])
        waiting = []
        for (file, reference), target in zip(steps, targets, strict=True):
            is_new = target.path not in by_path or by_path[target.path].kind == _README != file.kind
            if is_new and (reason := _find_target_problem(file, target, here)):
                if _is_project_link(file):
                    del by_path[file.path]
                    refused[file.path] = f"it is a symlink to {target.path.name}, but {reason}"
                else:
                    refused[target.path] = f"{file.path.name} imports it, but {reason}"
                continue
            references.append(reference)
            if is_new:
                by_path[target.path] = target
                waiting.append(target)
    skipped += [SkippedFile(path=str(path), reason=reason) for path, reason in refused.items() if path not in by_path]
    return _assign_scopes(by_path, references, {each.path for each in candidates}, here.root)


def _assign_scopes(
    by_path: dict[Path, Discovered], references: list[FileReference], standalone: set[Path], root: Path | None
) -> list[Discovered]:
    # A personal file must not change the scope that the team's files give a shared one.
    teams = standalone | {each.target for each in references if not by_path[each.origin].is_private}
    teams = {path for path in teams & by_path.keys() if not by_path[path].is_private}
    counted = [each for each in references if not (by_path[each.origin].is_private and each.target in teams)]
    read_own = cache(lambda path: _read_own_scope(path, by_path[path].project, root))
    inherited = _inherit_scopes(counted, standalone, read_own)
    # A stored scope also shows that a file is a rule, if its name does not.
    rules = {each.target for each in counted if by_path[each.origin].kind not in PASSIVE_KINDS}
    unnamed = {path for path in rules if classify_path(path.as_posix()) in {None, "decision", "memory bank"}}
    stored = {path: scopes for path, scopes in inherited.items() if path in unnamed or scopes != (read_own(path),)}
    return [structs.replace(each, scopes=stored.get(each.path, ())) for each in by_path.values()]


def _is_link(path: Path) -> bool:
    return project_detection.resolve_path(path) != path


def _is_project_link(file: Discovered) -> bool:
    return file.project != project_detection.USER and file.kind != NOTES_KIND and _is_link(file.path)


def _list_references(file: Discovered, here: NamingContext) -> list[FileReference]:
    if _is_project_link(file):
        return [FileReference(file.path, project_detection.resolve_path(file.path), is_alias=True)]
    if file.kind in PASSIVE_KINDS:
        return []
    targets = rule_imports.list_imports(file.path, here.home)
    is_alias = False
    if len(targets) == 1:
        with suppress(CortexError, OSError):  # the file is reported when it is read again
            is_alias = len(files.read_whole(file.path, limits.IMPORT_MARKDOWN_BYTES_MAX).split()) == 1
    return [FileReference(file.path, target, is_alias) for target in targets]


def _describe_target(file: Discovered, path: Path) -> Discovered:
    form = file.format if file.kind == _README else file_kinds.find_document_format(path.name) or "markdown"
    return Discovered(path=path, kind=file.kind, format=form, project=file.project, imported_by=file.path)


def _find_target_problem(file: Discovered, target: Discovered, here: NamingContext) -> str | None:
    """Return the reason not to follow a link or an import, or None.

    A repository's author must not be able to import arbitrary files from this machine, or private files in the checkout
    such as `.env`. The user's own rule files may also import untracked documents.
    """
    boundary = None if file.project == project_detection.USER else here.root
    if reason := rule_imports.find_problem(target.path, file.path, boundary):
        return reason
    if is_secret_file(target.path.name):
        return "it is a secrets file"
    if file.is_private and not _is_project_link(file):
        return None
    if not is_markdown(target.path.name) and file.kind != "decision":
        return "it is not Markdown"
    return UNTRACKED if target.is_private and not target.is_doubtful else None


def _find_moved_notes(home: Path) -> Path | None:
    """Return Claude Code's `autoMemoryDirectory`. A repository's settings do not count: they could name any folder."""
    moved = client_folders.read_moved_notes(_get_client_folder(home, "claude") / "settings.json", home)
    return moved and project_detection.resolve_path(moved)


def _find_user_files(home: Path, kind: str, client: str, pattern: str, project: str) -> Iterator[Discovered]:
    for path in sorted(_get_client_folder(home, client).glob(pattern)):
        yield Discovered(path=path, kind=kind, format="markdown", project=project)


def is_user_file(path: Path, home: Path) -> bool:
    return path.parent == _find_moved_notes(home) or any(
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
        if not project_detection.resolve_path(path).is_relative_to(root):
            skipped.append(SkippedFile(path=str(path), reason="it is a symlink to a file outside the project"))
            continue
        yield _describe(path, kind, project)


def _describe(path: Path, kind: str, project: str) -> Discovered:
    form = "decisions" if kind == _README else file_kinds.find_document_format(path.name) or "markdown"
    return Discovered(path=path, kind=kind, format=form, project=project)


def classify_path(within: str) -> str | None:
    """Return the kind of file at a project-relative path, or None if discovery ignores it."""
    if within.lower() == "readme.md":
        return _README
    matched = _KIND.fullmatch(within)
    return None if matched is None else _NAMES[(matched.lastindex or 1) - 1]


def classify_any_case(within: str) -> str | None:
    parts = within.split("/")
    if has_rule_name(parts) and (matched := re.fullmatch(_KIND.pattern, parts[-1], re.IGNORECASE)):
        return _NAMES[(matched.lastindex or 1) - 1]
    return classify_path(within)


def _walk_files(root: Path, skipped: list[SkippedFile]) -> Iterator[Path]:
    tops = [root]  # the list grows as linked rule folders are found
    for number, (current, folders, names) in enumerate(step for top in tops for step in os.walk(top)):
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
        tops += [here / name for name in folders if _is_linked_rule_folder(here / name, root)]


def _is_linked_rule_folder(folder: Path, root: Path) -> bool:
    """Check for a link such as `.claude/rules` to `.agents/rules`. A link behind another could form a loop."""
    if AGENT_FOLDERS.isdisjoint(folder.parts[len(root.parts) :]) or not _is_link(folder) or _is_link(folder.parent):
        return False
    target = project_detection.resolve_path(folder)
    return target.is_relative_to(root) and not folder.is_relative_to(target)


def should_enter(folder: Path, skipped: list[SkippedFile]) -> bool:
    name = folder.name
    if name in note_paths.GENERATED_FOLDERS or (name.startswith(".") and name not in AGENT_FOLDERS):
        return False
    if os.access(folder / ".git", os.F_OK):  # `exists` raises if the folder is not accessible
        skipped.append(SkippedFile(path=str(folder), reason="a separate repository: run discovery inside it"))
        return False
    return True


def _filter_importable(candidates: list[Discovered], root: Path | None, skipped: list[SkippedFile]) -> list[Discovered]:
    importable: list[Discovered] = []
    known: dict[Path | tuple[bytes, Scopes], Path] = {}
    for candidate in candidates:
        unread = False
        try:
            reason = _find_skip_reason(candidate, root, known)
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


def _find_skip_reason(
    candidate: Discovered, root: Path | None, known: dict[Path | tuple[bytes, Scopes], Path]
) -> str | None:
    """Return the reason to skip a file, or None. `known` indexes earlier files by resolved path and content hash.

    Raises CortexError or OSError if the file cannot be read.
    """
    if reason := find_boilerplate_reason(candidate.path):
        return reason
    files.check_size(candidate.path)
    data = files.read_whole(candidate.path, limits.IMPORT_MARKDOWN_BYTES_MAX)
    place = project_detection.resolve_path(candidate.path)
    # Two packages with the same rules each need their own facts.
    scopes = candidate.scopes or (_read_own_scope(candidate.path, candidate.project, root),)
    digest = hashlib.sha256(data).digest(), scopes
    for mark, same in ((place, "links to"), (digest, "has the same content as")):
        if mark in known:
            known.setdefault(place, candidate.path)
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


class FileReference(NamedTuple):
    """A link or an import. `is_alias` if `origin` only stands for `target`, and has no text of its own."""

    origin: Path
    target: Path
    is_alias: bool


def _read_own_scope(path: Path, project: str, root: Path | None) -> RuleScope:
    """Return the scope that a file has by its path and front matter. A link has its target's front matter."""
    try:
        files.check_size(path)
        lines = files.read_text(path, limits.IMPORT_MARKDOWN_BYTES_MAX).split("\n")
    except CortexError, OSError:
        lines = [""]  # discovery reports the file when it reads it
    front = NoteProperties(front_matter.extract(lines, after_comments=True).properties).meta
    name = path.relative_to(root).as_posix() if root and path.is_relative_to(root) else f"/{path.as_posix()}"
    return derive_scope(project, name.encode(errors="replace").decode(), front)


def _inherit_scopes(
    references: Sequence[FileReference], standalone: Collection[Path], read_own: Callable[[Path], RuleScope]
) -> Mapping[Path, Scopes]:
    """Return the scopes of the targets. `standalone` files count without a reference."""
    paths = {path for origin, target, _ in references for path in (origin, target)}
    own = {path: read_own(path) for path in paths}
    scopes = {path: {own[path]} if path in standalone else set() for path in paths}
    has_grown = True
    while has_grown:
        has_grown = False
        for origin, target, is_alias in references:
            passed = {_pass_on(scope, own[target], is_alias=is_alias) for scope in scopes[origin]}
            has_grown = has_grown or not passed <= scopes[target]
            scopes[target] |= passed
    return {target: _drop_covered(scopes[target]) for _, target, _ in references}


def _pass_on(scope: RuleScope, own: RuleScope, *, is_alias: bool) -> RuleScope:
    """Return what a target inherits. "For the frontend, see @web/AGENTS.md" does not make those rules general."""
    is_in_tool_folder = own.folder.rpartition("/")[2].startswith(".") and own.folder != ".github"
    if is_alias or is_in_tool_folder or not _covers(scope, own):
        return scope
    return structs.replace(own, activation=scope.activation)


def _covers(outer: RuleScope, inner: RuleScope) -> bool:
    if outer != RuleScope(outer.folder):
        return False
    return outer == EVERYWHERE[0] or f"{inner.folder}/".startswith(f"{outer.folder}/")


def _drop_covered(scopes: set[RuleScope]) -> Scopes:
    return tuple(sorted(scope for scope in scopes if not any(_covers(other, scope) for other in scopes - {scope})))
