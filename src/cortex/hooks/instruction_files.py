"""The instruction files that a client loads itself (CLAUDE.md, AGENTS.md, rules). Hooks do not repeat their content."""

import os
import re
from collections.abc import Iterator
from functools import cached_property
from itertools import islice
from pathlib import Path

from cortex.base import fences
from cortex.base.sentences import split_sentences
from cortex.base.system import client_folders
from cortex.memory.model import Fact
from cortex.memory.statements.identity import identify_statement, list_fixed_parts
from cortex.settings import document_naming, project_detection
from cortex.settings.document_naming import NamingContext

INSTRUCTION_FILES_MAX = 100
INSTRUCTION_BYTES_MAX = 256 << 10
# Codex reads this many bytes of a project's instruction files. Claude Code reads this many lines of its own notes.
CODEX_BYTES_MAX = 32 << 10
CLAUDE_NOTES_LINES_MAX = 200

# Each client's user-level files. A path starts with a name from `client_folders`. `a|b` means the first that exists.
_USER_FILES = {
    "claude-code": ("claude/CLAUDE.md", "claude/rules/**/*.md"),
    "codex": ("codex/AGENTS.override.md|AGENTS.md",),
    "gemini": ("gemini/GEMINI.md",),
    "vscode": ("copilot/instructions/**/*.instructions.md",),
    "windsurf": ("devin/AGENTS.md", "home/.codeium/windsurf/memories/global_rules.md"),
    "copilot": ("copilot/copilot-instructions.md", "copilot/instructions/**/*.instructions.md"),
    "kiro": ("kiro/steering/**/*.md",),
    "opencode": ("opencode/AGENTS.md",),
}
# The files in the working folder and the folders above it.
_PROJECT_FILES = {
    "claude-code": ("CLAUDE.md", ".claude/CLAUDE.md", "CLAUDE.local.md", ".claude/rules/**/*.md"),
    "codex": ("AGENTS.override.md|AGENTS.md",),
    "gemini": ("GEMINI.md",),
    "cursor": ("AGENTS.md", ".cursorrules", ".cursor/rules/**/*.mdc"),
    "vscode": ("AGENTS.md", ".github/copilot-instructions.md", ".github/instructions/**/*.instructions.md"),
    "windsurf": ("AGENTS.md", ".windsurfrules", ".windsurf/rules/**/*.md", ".devin/rules/**/*.md"),
    "copilot": (
        "AGENTS.md",
        "CLAUDE.md",
        ".github/copilot-instructions.md",
        ".github/instructions/**/*.instructions.md",
    ),
    "kiro": ("AGENTS.md", ".kiro/steering/**/*.md"),
    "opencode": ("AGENTS.md|CLAUDE.md",),
}
_FOLLOW_IMPORTS = ("claude-code", "gemini")
# Compiled on first use: many projects have no such files. Patterns that begin with a literal search much faster.
_IMPORT = r"`[^`\n]*`|@(?<!\S@)([\w~./-]*\w)"
_BLOCK_END = r"\n[ \t]*(?:(?=\n)|[-*+] |\d+[.)] )"
_HEADING = r"\n#+ (.*)"


class InstructionFiles:
    """The files that one client reads in one folder. `documents` are their names as imported documents."""

    def __init__(self, client: str, place: NamingContext) -> None:
        self.documents: list[str] = []
        self._texts: list[str] = []
        self._sentences: set[str] = set()
        paths = list(islice(_find_files(client, place), INSTRUCTION_FILES_MAX))
        bytes_left = CODEX_BYTES_MAX if client == "codex" else INSTRUCTION_BYTES_MAX
        for path in paths:  # the list grows as imported files are found
            raw = read_file(path, bytes_left + 1)
            content = raw[:bytes_left]
            if path.name == "MEMORY.md":
                content = b"".join(content.splitlines(keepends=True)[:CLAUDE_NOTES_LINES_MAX])
            bytes_left -= len(content)
            text = content.decode("utf-8-sig", "replace").replace("\r\n", "\n")
            self._texts.append(text)
            if content and content == raw:
                self.documents.append(document_naming.name_document(path, place))
            if client in _FOLLOW_IMPORTS and "@" in text:
                imported = (each for each in _find_imports(text, path.parent, place.home) if each not in paths)
                paths.extend(islice(imported, INSTRUCTION_FILES_MAX - len(paths)))

    def contain(self, fact: Fact) -> bool:
        """Check whether every sentence of a fact is a full sentence in the files. "push" is not "never push"."""
        if not self._texts:
            return False
        text = fact.content
        headings = (fact.meta or {}).get("path")
        if isinstance(headings, list):  # an imported section begins with its headings
            text = text.removeprefix(f"{' > '.join(map(str, headings))}:")
        return all(map(self._has_block, _split_blocks(text)))

    def _has_block(self, block: str) -> bool:
        is_copy = block.lower() in self._plain_text and block in self._unsplit_blocks
        return is_copy or all(map(self._has_sentence, _identify_sentences(block)))

    def _has_sentence(self, key: str) -> bool:
        """Look for a sentence by its identity. Splitting is slow, so split only the blocks that may contain it."""
        part = max(list_fixed_parts(key), key=len)
        if part not in self._plain_text:
            return False
        for block in [block for block, lowered in self._unsplit_blocks.items() if part in lowered]:
            self._sentences.update(_identify_sentences(block))
            del self._unsplit_blocks[block]
        return key in self._sentences

    @cached_property
    def _plain_text(self) -> str:
        return " ".join(_strip_emphasis(" ".join(self._texts)).lower().split())

    @cached_property
    def _unsplit_blocks(self) -> dict[str, str]:
        """The blocks that are not in `_sentences` yet, each with its text in lower case."""
        text = "\n\n".join(self._texts)
        # A line break may be within a sentence, or end one.
        blocks = [*_split_blocks(text), *_split_blocks(text.replace("\n", "\n\n"))]
        return {block: block.lower() for block in blocks}


def _strip_emphasis(text: str) -> str:
    return text.replace("`", "").replace("**", "")


def _split_blocks(text: str) -> list[str]:
    """Return the headings, paragraphs and list items of a Markdown text, each on one line."""
    text = re.sub(_HEADING, "\n\n\\1\n", f"\n{_strip_emphasis(text)}")
    return [" ".join(block.split()) for block in re.split(_BLOCK_END, text) if block]


def _identify_sentences(block: str) -> Iterator[str]:
    return map(identify_statement, split_sentences(block))


def _find_files(client: str, place: NamingContext) -> Iterator[Path]:
    user_folders = client_folders.locate_client_folders(place.home)
    for entry in _USER_FILES.get(client, ()):
        name, _, pattern = entry.partition("/")
        yield from _match_files(user_folders[name] or place.home, pattern)
    root = place.root or place.folder
    # Only Claude Code looks above the repository.
    above = (*reversed(place.folder.parents), place.folder)
    folders = [folder for folder in above if client == "claude-code" or folder.is_relative_to(root)]
    patterns = _PROJECT_FILES.get(client, ())
    paths = [path for folder in folders for pattern in patterns for path in _match_files(folder, pattern)]
    if client == "claude-code":
        claude_folder = user_folders["claude"] or place.home
        paths = [path for path in paths if not path.is_relative_to(claude_folder)]
        if not any(path.name.startswith("CLAUDE.") for path in paths):
            paths += [path for folder in folders for path in _match_files(folder, "AGENTS.md")]
        checkout = project_detection.find_checkout(root, home=place.home)  # worktrees share the main worktree's notes
        moved = client_folders.read_moved_notes(claude_folder / "settings.json", place.home)
        notes = moved or client_folders.locate_claude_notes(claude_folder, checkout.root if checkout else root)
        paths += _match_files(notes, "MEMORY.md")
    yield from paths


def _match_files(folder: Path, pattern: str) -> list[Path]:
    below, recursive, name = pattern.partition("/**/")
    if not recursive:
        return [folder / each for each in pattern.split("|") if os.access(folder / each, os.R_OK)][:1]
    if not os.access(folder / below, os.R_OK):
        return []
    return sorted(islice((folder / below).rglob(name), INSTRUCTION_FILES_MAX))


def _find_imports(text: str, folder: Path, home: Path) -> Iterator[Path]:
    for name in filter(None, re.findall(_IMPORT, fences.remove_blocks(text))):
        path = Path(os.path.normpath(home / name[2:] if name.startswith("~/") else folder / name))
        if os.access(path, os.R_OK):
            yield path


def locate_document(place: NamingContext, document: str) -> str | None:
    """Return a document's path from the agent's folder, if it is in the worktree. Any writer can choose such a name."""
    from cortex.documents.formats.document_names import find_path  # `cortex recall` starts without the importers

    path = find_path(document, place)
    if path is None or place.root is None:
        return None
    target = project_detection.resolve_path(path)
    if not target.is_relative_to(place.root):
        return None
    if target.suffix != ".md" or target.name.startswith("."):
        from cortex.base.sensitive.secret_files import is_secret_file  # its patterns are slow to compile

        if is_secret_file(target.as_posix()):
            return None
    return Path(os.path.relpath(path, place.folder)).as_posix()


def read_file(path: Path, max_bytes: int) -> bytes:
    """Return the start of a file, or b"" if it is unreadable, since the client cannot read it either."""
    try:
        if not path.is_file():  # a pipe would block
            return b""
        with path.open("rb") as file:
            return file.read(max_bytes)
    except OSError:
        return b""
