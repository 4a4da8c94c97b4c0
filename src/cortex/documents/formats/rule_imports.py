"""The files that an agent's rule file imports with `@path`, and the rules for which of them may be read."""

import os
import re
from pathlib import Path

from cortex.base import limits
from cortex.base.rule_scopes import AGENT_FOLDERS
from cortex.documents.formats import file_kinds, files
from cortex.documents.formats.notes import outline
from cortex.documents.formats.sources import ignore_rules
from cortex.documents.formats.sources.folders import PROGRAM_FOLDERS
from cortex.errors import CortexError
from cortex.settings.project_detection import resolve_path

DISCOVER_IMPORTS_PER_FILE_MAX = 1_000

# Matches a code span, in which `@` imports nothing, or a path, in which a backslash escapes a space.
_IMPORT = re.compile(r"`[^`]*+`|(?<![^\s(*])@((?:\\ |[^\s`]){1,500}+)")
_PLAIN_NAMES = frozenset({"README", "CONTRIBUTING", "CONVENTIONS", "NOTES", "RULES", "TODO"})


def read_rules(path: Path) -> str:
    try:
        files.check_size(path)
        # A merge conflict is not refused here. The files that it imports would count as removed.
        return files.read_text(path, limits.IMPORT_MARKDOWN_BYTES_MAX)
    except CortexError, OSError:
        return ""  # discovery reports the file when it reads it


def list_imports(path: Path, home: Path) -> list[Path]:
    """Return the files that a rule file imports, including documents that do not exist yet."""
    text = read_rules(path)
    lines = text.split("\n")[: outline.IMPORT_MARKDOWN_LINES_MAX]
    prose = outline.parse_markdown(lines).list_prose() if "@" in text else []
    mentions = dict.fromkeys(mention for line in prose for mention in _IMPORT.findall(line) if mention)
    targets = []
    for mention in list(mentions)[:DISCOVER_IMPORTS_PER_FILE_MAX]:
        written = mention.replace("\\ ", " ").partition("#")[0].rstrip(".,;:!?)*\"'")
        # A network path is never looked at, because that alone would contact the host.
        if not written.isprintable() or written.replace("\\", "/").startswith("//"):
            continue
        target = resolve_path(home / written[2:] if written.startswith("~/") else path.parent / written)
        # Other mentions name people, packages or decorators.
        if os.path.isfile(target) or file_kinds.find_document_format(written) == "markdown":  # noqa: PTH113 - never raises
            targets.append(target)
    return targets


def find_problem(target: Path, importer: Path, root: Path | None) -> str | None:
    """Return the reason not to read an imported file, or None. `root` is the repository that the importer is in.

    A repository's author must not be able to import other files of this machine, or private files in the checkout.
    """
    if root is not None and not target.is_relative_to(root):
        return "it is outside the project"
    if not os.path.isfile(target):  # noqa: PTH113 - never raises
        return "it does not exist"
    if not (file_kinds.find_document_format(target.name) or target.suffix == ".txt" or target.name in _PLAIN_NAMES):
        return "it is not a document"
    if root is None:
        return None
    parts = target.relative_to(root).parts
    if ".git" in map(str.lower, parts) or not PROGRAM_FOLDERS.isdisjoint(parts):
        return "it belongs to another program"
    if target.suffix == ".txt" and any(part.startswith(".") and part not in AGENT_FOLDERS for part in parts):
        return "it is hidden"
    # An ignored rule file, such as CLAUDE.local.md, is the user's own.
    if ignore_rules.is_ignored_in(root, target) and not ignore_rules.is_ignored_in(root, importer):
        return "git ignores it"
    return None
