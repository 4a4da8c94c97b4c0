"""The files that may serve as evidence: those of the default branch, read from git and without their secrets.

The working tree is never read, so an untracked, ignored or uncommitted line can neither be sent nor count as a quote.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cortex.base import rule_scopes
from cortex.base.quoting import blank_hidden, flatten
from cortex.base.sensitive import credentials, personal, private_tags
from cortex.base.sensitive.match import Match
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.documents.formats.decoding import find_unicode_codec
from cortex.documents.stored.team import TEAM_FOLDER
from cortex.documents.watchlist import checkouts
from cortex.errors import NotFound, TooLarge, Unavailable
from cortex.git.git_layout import GitFolders
from cortex.git.model import LINK
from cortex.git.program import Git
from cortex.trust.repository import branch
from cortex.trust.votes.check_results import Evidence

FILE_BYTES_MAX = 1 << 20
QUOTE_CHARS_MAX = 200
# If more than this has changed since a check, all its evidence counts as changed.
_DIFF_CHARS_MAX = 20 << 20
_CACHED_FILES_MAX = 200
FETCH_HINT = "run `git remote set-branches origin '*'`, `git fetch origin` and `git remote set-head origin --auto`"


class QuotedLine(NamedTuple):
    number: int
    text: str


class BranchFiles:
    """The files of the default branch's newest commit. Its methods run git, and raise Unavailable if that fails."""

    def __init__(self, git_dir: Path, secrets: Mapping[str, str], *, is_shared: bool) -> None:
        """`secrets` has the kind of each stored secret. With `is_shared`, only pushed commits count."""
        self._git = Git(git_dir.parent if git_dir.name == ".git" else git_dir, GitFolders(git_dir, git_dir))
        self._secrets = secrets
        self.branch, self.commit = _find_tip(self._git, is_shared=is_shared)
        self._entries = {
            path: entry for path, entry in self._git.list_commit(self.commit).items() if entry.mode != LINK
        }
        self.rule_files = sorted(filter(rule_scopes.is_binding, self._entries))
        # Rule files and team files are claims themselves, and often copies of each other.
        claims = {*self.rule_files, *(path for path in self._entries if f"/{TEAM_FOLDER}/" in f"/{path}")}
        self.paths = {path for path in self._entries if path not in claims and not is_secret_file(path)}
        self._texts: dict[str, str | None] = {}
        self._diffs: dict[str, str | None] = {}

    def close(self) -> None:
        self._git.close()

    def is_declared_default(self) -> bool:
        """Check that the remote has named this branch as its default. Otherwise Cortex has guessed by the name."""
        git_dir = self._git.folders.common
        remote = checkouts.find_remote(git_dir)
        heads = (checkouts.read_remote_head, checkouts.read_local_head)
        return remote is not None and any(self.branch == f"{remote}/{read(git_dir, remote)}" for read in heads)

    def has_evidence(self, evidence: Evidence) -> bool:
        line = self.find_quote(evidence.path, evidence.quote)
        return line is not None and line.text == evidence.quote

    def read_text(self, path: str) -> str | None:
        """Return a tracked file without its secrets. Return None for a binary, very large or secrets file."""
        if path not in self._texts:
            if len(self._texts) >= _CACHED_FILES_MAX:
                self._texts.clear()
            self._texts[path] = self._load_text(path) if path in self._entries else None
        return self._texts[path]

    def are_copies(self, path: str, other: str) -> bool:
        return other in self._entries and self._entries[path].blob == self._entries[other].blob

    def find_quote(self, path: str, quote: str) -> QuotedLine | None:
        """Find a passage in a file, whatever its white space. Return its complete lines, unless they are too long.

        A part of a line can mislead, as `port = 80` does for `port = 8000`.
        """
        text = self.read_text(path)
        words = quote.split()
        if text is None or not words:
            return None
        first = None
        for match in re.finditer(r"\s+".join(map(re.escape, words)), text):
            start = text.rfind("\n", 0, match.start()) + 1
            end = text.find("\n", match.end())
            lines = flatten(text[start : end if end >= 0 else None])
            shown = lines if len(lines) <= QUOTE_CHARS_MAX else flatten(match[0])[:QUOTE_CHARS_MAX].rstrip()
            if first is None or shown == flatten(quote):
                first = QuotedLine(text.count("\n", 0, start) + 1, shown)
            if shown == flatten(quote):
                break
        return first

    def list_matching(self, text: str, folder: str) -> list[str]:
        """List the files below a path that have a text, in any letter case. The match may be part of a secret."""
        options = ("-l", "-z", "-I", "-i", "-F", "--no-color", "--no-recurse-submodules", "--full-name")
        output = self._git.run("grep", *options, "-e", text, self.commit, "--", f":(top,literal){folder}")
        names = (name.partition(":")[2] for name in output.split("\0"))
        return [name for name in names if name in self.paths]

    def has_changed(self, texts: list[str], commit: str) -> bool:
        """Check whether one of the texts is in a line or a path that has changed since a commit."""
        if not texts:
            return False
        if commit not in self._diffs:
            self._diffs[commit] = self._read_diff(commit)
        diff = self._diffs[commit]
        return diff is None or any(text.casefold() in diff for text in texts)

    def _read_diff(self, commit: str) -> str | None:
        if (old := self._git.find_commit(commit)) is None:  # a shallow clone, or a rewritten branch
            return None
        options = ("-r", "-p", "-U0", "--no-renames", "--no-ext-diff", "--no-textconv", "--no-color")
        diff = ""
        for part in self._git.stream("diff-tree", *options, old, self.commit, separator=b"\n"):
            if len(diff) <= _DIFF_CHARS_MAX:
                diff += re.sub(r"(?m)^@@.*", "", part).casefold()
        return diff if len(diff) <= _DIFF_CHARS_MAX else None

    def _load_text(self, path: str) -> str | None:
        with suppress(TooLarge):
            content = self._git.read_blob(self._entries[path].blob)
            if content is None:
                raise Unavailable(f"git cannot read {path} in {self.branch}", "use a complete clone")
            if len(content) <= FILE_BYTES_MAX and not is_secret_file(path, content):
                text = content.decode(find_unicode_codec(content) or "utf-8", errors="replace")
                return None if "\0" in text else self._remove_sensitive(text.removeprefix("\ufeff"))
        return None

    def _remove_sensitive(self, text: str) -> str:
        text = _redact_keeping_lines(text, private_tags.find(text))
        text = _redact_keeping_lines(text, credentials.find(text))
        for secret in sorted(self._secrets, key=len, reverse=True):
            text = text.replace(secret, f"[{self._secrets[secret]} removed]" + "\n" * secret.count("\n"))
        return blank_hidden(_redact_keeping_lines(text, personal.find(text)))


def _redact_keeping_lines(text: str, matches: tuple[Match, ...]) -> str:
    parts = []
    done = 0
    for match in matches:
        parts += [text[done : match.start], f"[{match.kind} removed]", "\n" * text.count("\n", match.start, match.end)]
        done = match.end
    return "".join([*parts, text[done:]])


def _find_tip(git: Git, *, is_shared: bool) -> tuple[str, str]:
    """Return the name and the commit of the default branch. If the local and the remote one differ, take the newer."""
    git_dir = git.folders.common
    refs, _ = branch.find_refs(git_dir)
    if is_shared and checkouts.list_remotes(git_dir):
        refs = list(filter(None, [checkouts.find_remote_default(git_dir)]))
    tips = branch.find_tips(git, refs)
    if not tips:
        raise NotFound(
            "cannot find a commit of the repository's default branch",
            FETCH_HINT if checkouts.list_remotes(git_dir) else "commit your files",
        )
    ref = next(ref for ref in refs if git.find_commit(ref) == tips[-1])
    return ref.removeprefix("refs/heads/").removeprefix("refs/remotes/"), tips[-1]
