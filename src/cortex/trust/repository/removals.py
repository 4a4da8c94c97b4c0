"""The cached table of the paths and scripts that a default branch has lost. Hooks read it, so it never runs git."""

import os
import posixpath
import re
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec import Struct

from cortex.base.system import files
from cortex.settings import Settings
from cortex.trust.repository.mentions import NameMention, make_clue

FORMAT = 2
CACHE_BYTES_MAX = 64 << 20
# A fact about a new file is usually stored before that file is committed and merged.
UNMERGED_SECONDS = 3 * 86_400
# The end of the lifetime of a name that still exists.
NEVER = 1e12
# A module is also listed with this in place of its extension.
ANY_EXTENSION = ".*"
# A checkout is at least as deep as /home/ann/shop. This keeps /etc/nginx/nginx.conf apart from nginx/nginx.conf.
_CHECKOUT_DEPTH_MIN = 3

type Lifetime = tuple[float, float]


class NameHistory(NamedTuple):
    """A file, folder or script, and the periods in which it existed, in Unix time."""

    path: str
    lifetimes: list[Lifetime]

    @property
    def is_gone(self) -> bool:
        return self.lifetimes[-1][1] != NEVER

    def existed_during(self, first: float, last: float) -> bool:
        return any(start - UNMERGED_SECONDS <= last and first < end for start, end in self.lifetimes)


class Removals(Struct, kw_only=True):
    """The removed names of one repository. They come from git, never from a fact's text."""

    # Maps git's files that determine the default branch to their `stamp_path`.
    stamps: dict[bytes, str] = {}
    tips: list[str] = []
    # One line for each removed name, and for each existing name with the same last part. Searching these bytes is much
    # faster than decoding a dict.
    table: bytes = b""
    # The `make_clue` of each removed name.
    clues: frozenset[bytes] = frozenset()
    # By `hash_document`, the removed names that a document mentioned while they existed.
    documents: dict[int, list[str]] = {}
    # The documents whose entries are from the current `tips`.
    dated: set[int] = set()
    # Why the table could not be updated.
    problem: str = ""

    def is_current(self) -> bool:
        return bool(self.stamps) and all(stamp_path(path) == stamp for path, stamp in self.stamps.items())

    def list_matches(self, mention: NameMention, folder: str, text: str) -> list[NameHistory]:
        """Return what a mention may refer to. The result is complete if any of it is gone.

        `text` contains the mention, and `folder` is the folder of its document.
        """
        if make_clue(posixpath.normpath(mention.name)) not in self.clues:
            return []
        if mention.is_script:
            scripts = list(self._find(mention.name))
            # Other words near a command only suggest a package, so it may also mean the root's script.
            selects_package = re.search(r" -| workspace ", mention.text) or re.search(r"\bcd ", mention.line)
            at_root = [] if selects_package else [script for script in scripts if script.path == mention.name]
            return _narrow_scripts(scripts, folder, (mention.line, text)) + at_root
        matches = self._resolve_path(mention.name, folder)
        # An import path or the name of a component leaves out the file's extension.
        if "/" in mention.name.strip("/") or (mention.name.isalnum() and not mention.name.islower()):
            matches += self._resolve_path(mention.name + ANY_EXTENSION, folder)
        return matches

    def _resolve_path(self, name: str, folder: str) -> list[NameHistory]:
        relative = posixpath.normpath(posixpath.join(folder, name)).lstrip("/")
        ending = relative if name.startswith("../") else posixpath.normpath(name).lstrip("/")
        matches = list(self._find(ending))
        exact = [match for match in matches if match.path in (relative, ending)]
        if name.startswith("/") and not exact:
            return self._resolve_other_checkout(ending.split("/"))
        if name.startswith(("/", "../")):
            return exact if "." in ending or "/" in ending else []  # `/review` is a route or a slash command
        if not exact or "/" not in name:
            return matches
        # A folder that has moved is gone from its place. One that was elsewhere all along may be the one that is meant.
        removed_at = max(match.lifetimes[-1][1] for match in exact)
        return exact + [match for match in matches if match.lifetimes[0][0] < removed_at - 1 and match not in exact]

    def _resolve_other_checkout(self, parts: list[str]) -> list[NameHistory]:
        """Resolve an absolute path from a worktree or a teammate's machine. A file's name alone is too common."""
        for depth in range(_CHECKOUT_DEPTH_MIN, len(parts) - 1):
            path = "/".join(parts[depth:])
            if exact := [match for match in self._find(path) if match.path == path]:
                return exact
        return []

    def _find(self, ending: str) -> Iterator[NameHistory]:
        wanted = f"/{ending}\t".encode(errors="replace")
        end = 0
        while (position := self.table.find(wanted, end)) >= 0:
            start = self.table.rfind(b"\n", 0, position) + 1
            end = self.table.index(b"\n", position)
            path, _, lifetimes = self.table[start + 1 : end].partition(b"\t")
            yield NameHistory(path.decode(), msgspec.json.decode(lifetimes))


def _narrow_scripts(matches: list[NameHistory], folder: str, texts: Iterable[str]) -> list[NameHistory]:
    """Choose among the scripts of one name in a monorepo: those of the packages named, or else the nearest."""
    if len(matches) < 2:
        return matches
    for text in texts:
        words = set(re.findall(r"\w[\w-]*", text))
        if named := [match for match in matches if posixpath.basename(posixpath.dirname(match.path)) in words]:
            return named
        if not words.isdisjoint(("r", "F", "filter", "recursive", "workspace", "workspaces")):
            return matches
    for place in (folder, ""):
        if nearest := [match for match in matches if posixpath.dirname(match.path) == place]:
            return nearest
    return matches


def build_removals(names: list[NameHistory]) -> Removals:
    table = b"".join(b"/%b\t%b\n" % (name.path.encode(), msgspec.json.encode(name.lifetimes)) for name in names)
    return Removals(table=table, clues=frozenset(make_clue(name.path) for name in names if name.is_gone))


def hash_document(path: str) -> int:
    """Hash a document's path, because the name of a team file repeats part of its fact's text."""
    return zlib.crc32(path.encode(errors="replace"))


def stamp_path(path: bytes) -> str:
    try:
        status = os.stat(path)  # noqa: PTH116 - creating a Path takes longer than the call
    except OSError:
        return ""
    return f"{status.st_ino} {status.st_mtime_ns} {status.st_size}"


def locate_cache(settings: Settings, git_dir: Path) -> Path:
    folder = settings.home / "remote.repositories" if settings.url else Path(f"{settings.db}.repositories")
    path = os.fsencode(git_dir)
    return folder / f"{zlib.crc32(path):08x}{zlib.adler32(path):08x}.removals"


def read_cache(path: Path) -> bytes:
    """Return the content of a cache file, or nothing if it is missing or damaged."""
    try:
        data = files.read_start(path, CACHE_BYTES_MAX)
    except OSError:
        return b""
    return data[4:] if data[:4] == compute_checksum(data[4:]) else b""


def compute_checksum(data: bytes) -> bytes:
    """Return the first bytes of a cache file. They do not match for a file of another FORMAT."""
    return zlib.crc32(data, FORMAT).to_bytes(4)


def read_removals(cache: Path) -> Removals:
    data = read_cache(cache)
    return msgspec.msgpack.decode(data, type=Removals) if data else Removals()
