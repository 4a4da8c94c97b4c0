"""Recognition of unresolved conflicts, as markers in a file or as a copy beside it. Both sides would become facts."""

import re
from collections.abc import Iterable
from pathlib import Path

from cortex.base import fences
from cortex.errors import Invalid

START = "<<<<<<<"

_MARKER = re.compile(r"(<{7,}|>{7,})(?: .*)?|(={7,}|%{7,}|\+{7,})(?: .*)?")
# The delimiters of code blocks in Org and AsciiDoc, in which markers are only an example.
_DELIMITER = re.compile(r"\s*+(?:[-*+] )?((?i:#\+begin_(?:src|example)))|(-{4,}+|\.{4,}+)\s*+$")

REASON = "a conflict copy: merge it into the original, then delete it"

# Names such as "notes 2.md" (iCloud) and "notes (1).md" (Google Drive) are left out, since people choose them too.
_PATTERNS = (
    r"\.sync-conflict-",  # Syncthing
    # Dropbox, Nextcloud and Obsidian, which translate the name
    r"\([^()]*(?:conflicted copy|conflict(?:ing)? copy|(?:case|encoding|whitespace|sync) conflict)",
    r"conflicted[ _-]copy[ _-]\d",
    r"\([^()]*(?:konflikt stehende kopie|konfliktkopie|copie en conflit|c[oó]pia [ei][nm] confli|競合コピー|冲突副本)",
    r"[(\[](?:conflicted|conflict(?=\]| \d))[\d .-]*[)\]]",  # pCloud, Google Drive
    r"\((?:sfconflict|# (?:edit conflict|name clash)) ",  # Seafile, Proton Drive
    r"_conflict-\d{8}-\d+",  # ownCloud
    r"-\d{4}_(?:case)?conflict",  # Synology Drive
    r"\(conflict(?: #\d+)?_on_\d",  # Unison
    r".\.conflict\d*(?:\.\w+)?\Z",  # rclone, Resilio Sync
    r"(?-i:[._](?:BACKUP|BASE|LOCAL|REMOTE)[._]\d+)(?:\.\w+)?\Z",  # git mergetool
    r"\.\w+(?:\.orig|\.rej|~HEAD)\Z",  # git and patch
)
# Hooks list folders too. Testing for these words first spares them compiling the patterns.
_WORDS = ("confli", "konflikt", "clash", "競合", "冲突", "backup", "base", "local", "remote", ".orig", ".rej", "~head")


def refuse(path: Path, lines: Iterable[tuple[int, str | None]], *, is_table: bool = False) -> None:
    """Raise Invalid if the numbered lines have a conflict outside code blocks, or outside a table's quoted cells."""
    suffix = path.suffix.lower()
    start = 0
    has_middle = False
    closer = ""
    previous = ""
    for number, text in lines:
        line = text or ""
        marker = _MARKER.fullmatch(line)
        if start and marker:
            if has_middle and line.startswith(">"):
                raise Invalid(
                    f"cannot import {str(path)!r}: it has unresolved conflict markers in lines {start} to {number}",
                    "resolve the merge conflict and import it again; its earlier facts are unchanged",
                )
            has_middle = has_middle or marker[2] is not None
        elif marker and line.startswith(START) and not closer:
            start = number
        elif is_table:
            closer = ("" if closer else '"') if line.count('"') % 2 else closer
        elif closer:
            closer = "" if _closes(line, closer) else closer
        elif suffix not in {".rst", ".rest"}:  # its code is indented, and tildes underline headings
            closer = _find_closer(line, previous, is_asciidoc=suffix in {".adoc", ".asciidoc"})
        previous = line


def _find_closer(line: str, previous: str, *, is_asciidoc: bool) -> str:
    delimiter = _DELIMITER.match(line)
    if delimiter is None:
        return fences.find_opening(line)
    if delimiter[2]:
        return delimiter[2] if is_asciidoc or previous.startswith("[source") else ""
    return delimiter[1].lower().replace("begin", "end")


def _closes(line: str, closer: str) -> bool:
    if fences.find_opening(closer):
        return fences.is_closing(line, closer)
    return line.strip().lower() == closer


def is_conflict_copy(name: str) -> bool:
    """Check the name of a file or folder."""
    lowered = name.lower()
    return any(word in lowered for word in _WORDS) and re.search("|".join(_PATTERNS), name, re.IGNORECASE) is not None
