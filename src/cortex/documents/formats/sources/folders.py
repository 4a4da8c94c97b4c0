"""Listing of the files in a folder that may hold notes, with a reason for each file that is skipped."""

import os
import re
from collections.abc import Collection
from pathlib import Path

from cortex.base.result import Result
from cortex.base.rule_scopes import AGENT_FOLDERS
from cortex.documents.formats import conflict_markers, file_kinds
from cortex.documents.formats.notes.decisions import FOLDER_NAMES
from cortex.documents.formats.sources import ignore_rules
from cortex.documents.formats.sources.ignore_rules import IgnoreFile
from cortex.errors import CortexError, TooLarge
from cortex.settings.project_detection import resolve_path

IMPORT_FOLDER_ENTRIES_MAX = 200_000

PROGRAM_FOLDERS = frozenset({"node_modules", "site-packages", "venv", "__pycache__", "__MACOSX"})

# The folders below `logseq` in which Logseq keeps earlier and deleted versions of pages.
LOGSEQ_COPIES = ("bak", "version-files", ".recycle")

_TEMPLATE_FOLDER = re.compile(r"(?i)[\W\d_]*templates?")
_RECORD_TEMPLATE = re.compile(r"(?i)(?:adr|[\W0_xn])*+template(?:-(?:bare|minimal|full))*\.\w+|templates?")
# A note named `License.md` may be about any license, so Markdown counts only with a name in capitals.
_LICENSE = re.compile(
    r"(?:(?:MIT-|UN)?LICEN[CS]E(?:[-_.](?i:mit|apache|bsd|[al]?gpl|mpl|cc)[\w.-]*)?|COPYING(?:\.LESSER)?)\.(?:txt|md|rst|html)"
    r"|(?i:(?:.*\.)?licen[cs]e\.txt)"
)
_CORTEX_RULE = re.compile(r"cortex(?:\.instructions)?\.mdc?")


class SkippedFile(Result, frozen=True, kw_only=True):
    """A skipped file or folder and the reason. If `unread` is true, it may hold notes, so the import is incomplete."""

    path: str
    reason: str
    unread: bool = False


def is_markdown(name: str) -> bool:
    return file_kinds.find_document_format(name) == "markdown"


def is_document(name: str) -> bool:
    return file_kinds.find_document_format(name) is not None


def is_graph(folder: Path) -> bool:
    """Check whether a folder is a Logseq graph. A published graph may lack the `logseq` folder."""
    has_settings, has_pages, has_journals = (
        os.access(folder / name, os.F_OK) for name in ("logseq", "pages", "journals")
    )
    if has_settings:
        return has_pages or has_journals
    return has_pages and has_journals and not ignore_rules.is_vault(folder)


def is_graph_page(path: Path) -> bool:
    return path.suffix.lower() in {".md", ".markdown", ".org"} and any(
        folder.name in {"pages", "journals"} and is_graph(folder.parent) for folder in path.parents
    )


def is_read_with_siblings(path: Path) -> bool:
    """Check whether a file's facts depend on other files in its folder tree, so that they must be imported together."""
    return file_kinds.is_from_notion(path.name) or is_graph_page(path)


def may_hold_notes(name: str) -> bool:
    return is_document(name) or Path(name).suffix.lower() in {".txt", *file_kinds.SUFFIXES}


def find_boilerplate_reason(path: Path) -> str | None:
    """Return the reason why a Markdown file is not a note, judging by its name, or None."""
    if conflict_markers.is_conflict_copy(path.name):
        return conflict_markers.REASON
    if _CORTEX_RULE.fullmatch(path.name) and path.parent.name in {"rules", "instructions"}:
        return "Cortex generated it"
    if _RECORD_TEMPLATE.fullmatch(path.name) and re.fullmatch(FOLDER_NAMES, path.parent.name):
        return "a template"
    return "a drawing" if path.name.endswith(".excalidraw.md") else None


class FolderListing:
    """A folder's `files` in a stable order, and the skipped files in `passed_over`. Paths are absolute.

    In an `unpacked` archive, nested archives are listed as files. `.gitignore` is assumed to be applied already.
    """

    def __init__(self, folder: Path, *, unpacked: bool = False) -> None:
        self.root = resolve_path(folder)
        self.files: list[Path] = []
        self.passed_over: list[SkippedFile] = []
        self._unpacked = unpacked
        self._entries = 0
        self._vaults = [] if unpacked else list(filter(ignore_rules.is_vault, self.root.parents))
        self._templates = {path for vault in self._vaults for path in ignore_rules.find_templates(vault)}
        waiting: list[tuple[Path, list[IgnoreFile]]] = [(self.root, [])]
        while waiting:
            current, rules = waiting.pop()
            try:
                waiting += reversed(self._scan_folder(current, rules))
            except (OSError, CortexError) as error:
                reason = f"it cannot be read ({error.strerror if isinstance(error, OSError) else error.message})"
                self.passed_over.append(SkippedFile(path=str(current), reason=reason, unread=True))
            if self._entries > IMPORT_FOLDER_ENTRIES_MAX:
                raise TooLarge(f"the folder has more than {IMPORT_FOLDER_ENTRIES_MAX} entries", "import it in parts")

    def _scan_folder(self, folder: Path, rules: list[IgnoreFile]) -> list[tuple[Path, list[IgnoreFile]]]:
        with os.scandir(folder) as scan:
            entries = {entry.name: entry for entry in scan}
        self._entries += len(entries)
        if not self._unpacked:
            inherited = ignore_rules.inherit_ignore_files(folder) if folder == self.root else rules
            rules = [*inherited, *ignore_rules.read_ignore_files(folder)]
        if ".obsidian" in entries:
            self._vaults.append(folder)
            self._templates.update(ignore_rules.find_templates(folder))
        # Only these files show a service's export. Filtering here avoids scanning every name for every note.
        siblings = frozenset(name for name in entries if name.endswith(".json") or file_kinds.is_from_notion(name))
        below = []
        for name in sorted(entries.keys() - {".git"}):
            path = folder / name
            entry = entries[name]
            is_folder = entry.is_dir(follow_symlinks=False)
            if ignore_rules.is_ignored(path, rules, is_folder=is_folder):
                reason: str | None = "ignored by .gitignore"
            elif conflict_markers.is_conflict_copy(name):
                reason = conflict_markers.REASON
            elif entry.is_symlink():
                reason = "a symbolic link: pass its path to import it"
            else:
                reason = (
                    self._find_folder_skip_reason(path) if is_folder else self._find_file_skip_reason(path, siblings)
                )
            if reason is not None:
                self.passed_over.append(SkippedFile(path=str(path), reason=reason))
            elif is_folder:
                below.append((path, rules))
            else:
                self.files.append(path)
        return below

    def _find_folder_skip_reason(self, path: Path) -> str | None:
        if path.name in LOGSEQ_COPIES and path.parent.name == "logseq":
            return "earlier versions of Logseq pages"
        if path.name.startswith(".") and path.name not in AGENT_FOLDERS:
            return "hidden"
        if path.name in PROGRAM_FOLDERS:
            return "generated by a program"
        in_vault = any(map(path.is_relative_to, self._vaults))
        if path in self._templates or (in_vault and _TEMPLATE_FOLDER.fullmatch(path.name)):
            return "the vault's template folder"
        return find_boilerplate_reason(path)

    def _find_file_skip_reason(self, path: Path, siblings: Collection[str]) -> str | None:
        name = path.name
        if name == ".aider.chat.history.md":
            return "an Aider chat history, which is not imported"
        if name.startswith((".", "~$")) and name not in file_kinds.RULE_NAMES:
            return "hidden"
        if name.lower().endswith(".local.md"):
            return "personal: pass its path to import it"
        if _LICENSE.fullmatch(name):
            return "a license: pass its path to import it"
        if is_markdown(name):
            return "a template" if path in self._templates else find_boilerplate_reason(path)
        if name.lower().endswith(".zip"):
            return None if self._unpacked else "an archive: pass its path to import it"
        if not AGENT_FOLDERS.isdisjoint(path.relative_to(self.root).parts):
            return "in an agent's folder, but not a rule file"
        unread = None if may_hold_notes(name) else "folder imports do not read this file type"
        template = find_boilerplate_reason(path) if is_document(name) else None
        return file_kinds.find_companion_reason(name, siblings) or template or unread
