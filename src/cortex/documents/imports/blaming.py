"""Finds the commit of each line of a document with `git blame`. This runs where the files are."""

import asyncio
import difflib
import itertools
import os
import time
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from pathlib import Path

from msgspec import structs

from cortex.base import limits
from cortex.base.system import files, git_program, git_runner
from cortex.documents import git_origins
from cortex.documents.formats import file_kinds
from cortex.documents.formats.notes import markdown
from cortex.documents.formats.sources.collect import Blame, LineOrigin, SourceFile
from cortex.documents.imports.import_request import FileImported
from cortex.documents.imports.import_sources import ImportTarget
from cortex.documents.watchlist import checkouts
from cortex.errors import Unavailable
from cortex.settings.project_detection import find_repository_root, resolve_path

# If git takes longer for one file, its sections get their dates at a later import.
BLAME_SECONDS_MAX = 20
_PROCESSES = 4
_PATHS_PER_COMMAND = 50
_GIT = ("-c", "core.fsmonitor=false", "--no-replace-objects", "--literal-pathspecs")
# Indenting or moving lines does not date them. The user's configuration must not make clones disagree.
_BLAME = ("blame", "--porcelain", "-w", "-M", "--no-textconv", "--no-ignore-revs-file", "--encoding=UTF-8")

_PENDING: Blame = ((1, LineOrigin("pending")),)
_UNKNOWN = LineOrigin("unknown")
_UNCOMMITTED = LineOrigin("uncommitted")
_FAILED = "git could not date this file, so its new sections have no date yet: import it again when `git blame` works"


class BlamingTarget:
    """An import target that adds the origins of their lines to the documents that git tracks."""

    def __init__(self, target: ImportTarget, home: Path) -> None:
        self._target = target
        self._home = home

    async def import_files(self, sources: Sequence[SourceFile]) -> list[FileImported]:
        blames = await asyncio.to_thread(_blame_all, sources, self._home)
        reports = await self._target.import_files([structs.replace(one, blame=blames.get(one, ())) for one in sources])
        for position, (source, report) in enumerate(zip(sources, reports, strict=True)):
            if blames.get(source) == _PENDING and not source.postpones_blame:
                reports[position] = structs.replace(report, notices=[*report.notices, _FAILED])
        return reports

    async def find_names(self, names: Sequence[str]) -> set[str]:
        return await self._target.find_names(names)

    async def list_documents(self) -> Sequence[str]:
        return await self._target.list_documents()

    async def end_document(self, name: str) -> int:
        return await self._target.end_document(name)


def _blame_all(sources: Sequence[SourceFile], home: Path) -> dict[SourceFile, Blame]:
    by_commit: dict[tuple[Path, str], dict[SourceFile, str]] = defaultdict(dict)
    for source in sources:
        if not source.original:
            continue
        path = resolve_path(Path(source.original))
        is_document = (source.format or file_kinds.find_document_format(path.name)) in markdown.FORMATS
        if is_document and (root := find_repository_root(path.parent, home=home)):
            by_commit[root, source.commit][source] = path.relative_to(root).as_posix()
    blames: dict[SourceFile, Blame] = {}
    for (root, commit), names in by_commit.items():
        if any(source.postpones_blame for source in names):
            blames |= dict.fromkeys(names, _PENDING)
        else:
            blames |= _blame_repository(root, commit, names)
    return blames


def _blame_repository(root: Path, commit: str, names: dict[SourceFile, str]) -> dict[SourceFile, Blame]:
    own, common = checkouts.locate_git_folders(root)
    if not os.access(own / "HEAD", os.F_OK):  # git would not take it for a repository
        return {}
    try:
        tracked = _list_tracked(root, commit, list(names.values()))
    except Unavailable:
        return dict.fromkeys(names, _PENDING)
    blames: dict[SourceFile, Blame] = dict.fromkeys(names, ((1, _UNCOMMITTED),))
    sources = [source for source in names if names[source] in tracked]
    failure: Blame = ((1, _UNKNOWN),) if git_origins.is_partial(common) else _PENDING
    cut_off = git_origins.read_cut_off(common)
    with ThreadPoolExecutor(_PROCESSES) as pool:
        # In the resident process, the context has the caller's environment.
        jobs = {one: pool.submit(copy_context().run, _blame_file, one, root, names[one], cut_off) for one in sources}
    return blames | {source: failure if (blame := job.result()) is None else blame for source, job in jobs.items()}


def _list_tracked(root: Path, commit: str, names: list[str]) -> set[str]:
    tracked: set[str] = set()
    if git_runner.run_git(root, "rev-parse", "--quiet", "--verify", commit, ok_codes=(0, 1)).returncode:
        return tracked  # the repository has no commit yet
    for start in range(0, len(names), _PATHS_PER_COMMAND):
        listing = _read_git(root, "ls-tree", "--name-only", "-z", commit, "--", *names[start:][:_PATHS_PER_COMMAND])
        tracked.update(os.fsdecode(listing).split("\0"))
    return tracked


def _read_git(root: Path, *arguments: str) -> bytes:
    # A partial clone must not download the earlier files that it lacks.
    env = git_program.read_neutral_environment() | {"GIT_ALLOW_PROTOCOL": "", "GIT_NO_LAZY_FETCH": "1"}
    return git_runner.run_git(root, *_GIT, *arguments, env=env, timeout_seconds=BLAME_SECONDS_MAX).stdout


def _blame_file(source: SourceFile, root: Path, name: str, cut_off: set[str]) -> Blame | None:
    try:
        committed, origins = _parse_blame(_read_git(root, *_BLAME, source.commit, "--", name), cut_off)
        on_disk = _read_lines(source.original)
        imported = _read_lines(source.path)
    except Unavailable, OSError:
        return None
    origins = _carry_over(origins, committed, on_disk, _UNCOMMITTED)
    origins = _carry_over(origins, on_disk, imported, None)  # the copy lacks the private text
    return tuple(next(run) for _, run in itertools.groupby(enumerate(origins, start=1), key=lambda pair: pair[1]))


def _read_lines(path: str) -> list[bytes]:
    data = files.read_start(Path(path), limits.IMPORT_MARKDOWN_BYTES_MAX)
    return [line.strip() for line in data.removesuffix(b"\n").split(b"\n")]


def _parse_blame(output: bytes, cut_off: set[str]) -> tuple[list[bytes], list[LineOrigin]]:
    """Return the lines and their origins. Git describes a commit only in front of its first line."""
    lines: list[bytes] = []
    origins: list[LineOrigin] = []
    by_commit = dict.fromkeys(cut_off, _UNKNOWN)
    header: dict[str, str] = {}
    for line in output.split(b"\n"):
        if not line.startswith(b"\t"):
            name, _, value = line.decode(errors="replace").partition(" ")
            header[name] = value
            continue
        commit = next(iter(header))
        if commit not in by_commit:
            seconds = git_origins.choose_seconds(int(header["author-time"]), int(header["committer-time"]))
            origin = LineOrigin("commit", seconds, git_origins.format_author(header["author"]))
            by_commit[commit] = origin if 0 < seconds <= time.time() else LineOrigin("unknown", author=origin.author)
        lines.append(line.strip())
        origins.append(by_commit[commit])
        header = {}
    return lines, origins


def _carry_over(
    origins: list[LineOrigin], before: list[bytes], after: list[bytes], changed: LineOrigin | None
) -> list[LineOrigin]:
    """Return the origins of the lines `after` an edit. Without `changed`, a line inherits from the one it replaces."""
    if before == after:
        return origins
    carried: list[LineOrigin] = []
    for action, start, end, new_start, new_end in difflib.SequenceMatcher(None, before, after).get_opcodes():
        if action == "equal":
            carried += origins[start:end]
        else:
            carried += [changed or origins[min(start, len(origins) - 1)]] * (new_end - new_start)
    return carried
