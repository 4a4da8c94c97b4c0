"""The scope of an imported rule: its folder, its globs and its activation.

It follows from the document's name and front matter, which every section has, so no fact is revised to get one. Only a
scope that comes from an `@` import or a link is stored. A rule with several scopes applies if any of them does.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import lru_cache
from itertools import takewhile
from typing import Any, Literal

import msgspec

from cortex.base.quoting import format_label

META_KEY = "cortex.scope"
# The hidden folders in which clients store rules.
AGENT_FOLDERS = frozenset({
    ".claude", ".cursor", ".windsurf", ".devin", ".github", ".clinerules", ".roo", ".kilocode", ".kiro", ".junie",
    ".amazonq", ".continue", ".augment", ".trae", ".serena",
})  # fmt: skip
# Cursor, Copilot, Claude Code and Kiro use these properties to list the files that a rule applies to.
GLOB_PROPERTIES = ("globs", "applyto", "paths", "filematchpattern")
ALL_FILES = frozenset({"", "*", "**", "**/*"})

# The distance of a rule from an agent. It applies to the agent's folder, applies there but is not always on, is for a
# folder that the prompt names, is for a folder below the agent's, is for another folder, or is test data.
APPLIES, OPTIONAL, NAMED, BELOW, ELSEWHERE, FIXTURE = range(6)

# SQL on revision `r`: whether it is a section, and the arguments of `decode_scopes`.
_IS_SECTION = "instr(r.key, '#') AND instr(r.source, '#')"
COLUMNS = (
    "(SELECT name FROM project WHERE id = r.project_id),"
    f" iif({_IS_SECTION}, substr(r.key, 1, instr(r.key, '#') - 1), ''),"
    f""" iif({_IS_SECTION}, json_extract(r.meta, '$.front_matter', '$."{META_KEY}"'), NULL)"""
)
# The distance of revision `r`. Every connection has the function.
DISTANCE_FUNCTION = "rule_distance"
DISTANCE = f"iif({_IS_SECTION}, {DISTANCE_FUNCTION}({COLUMNS}, :rule_folder, :rule_words), {APPLIES})"
# The name of `is_rule_document` in SQL.
IS_RULE_FUNCTION = "is_rule_document"

_RULE_FILES = frozenset({
    "AGENTS.md", "AGENTS.override.md", "CLAUDE.md", "CLAUDE.local.md", "GEMINI.md", "AmazonQ.md", ".cursorrules",
    ".windsurfrules", ".clinerules", ".roorules", ".kilocoderules", ".continuerules", ".augment-guidelines",
    ".goosehints",
})  # fmt: skip
_LOWER_CASE_RULE_FILES = frozenset(map(str.lower, _RULE_FILES))
_CLIENT_FOLDERS = (AGENT_FOLDERS - {".github"}) | {".agents", ".codex", ".copilot", ".gemini"}
_AIDER_RULES = "CONVENTIONS.md"
_RULE_SUFFIXES = (".mdc", ".instructions.md")
# Clients load the files in these folders, and the entries of their own folder that begin like this.
_MEMORY_FOLDERS = frozenset({"cline_docs", "memory-bank", "memory_bank"})
_MEMORY_PREFIXES = ("memories", "projects")
_LOADED_FOLDERS = _MEMORY_FOLDERS | {".clinerules", ".codeium", "Cline"}
_LOADED_PREFIXES = ("rules", "steering", "guidelines", "playbook", "copilot-instructions", *_MEMORY_PREFIXES)
_COPILOT_RULES = ("instructions", "copilot-instructions.md")
# These names do not identify a part of a repository.
_GENERIC_FOLDERS = frozenset({"src", "lib", "main", "packages", "apps"})
_FILLER_WORDS = frozenset({"a", "an", "and", "by", "for", "how", "in", "of", "on", "the", "to", "with"})
# The rule files in the subfolders of these are test data.
_FIXTURE_FOLDERS = frozenset({"fixtures", "__fixtures__", "testdata", "test-data", "test_data"})

Activation = Literal["always", "requested", "manual"]
# The values of Windsurf's `trigger`, Kiro's `inclusion` and Augment's `type`.
_ACTIVATIONS: dict[str, Activation] = {
    "always_on": "always", "always": "always", "always_apply": "always", "manual": "manual",
    "model_decision": "requested", "auto": "requested", "agent_requested": "requested",
}  # fmt: skip
_ACTIVATION_LABELS = {"always": "", "requested": "on request", "manual": "when invoked manually"}
ONLY = "only "
WIDENED = "applies everywhere"
_LABEL_CHARS_MAX = 100
_LABELLED_SCOPES_MAX = 3
_GLOB_VARIANTS_MAX = 64
_CACHE_ENTRIES = 512


class RuleScope(msgspec.Struct, frozen=True, omit_defaults=True, order=True):
    """The conditions of a rule. `folder` is relative to the repository's root, and `globs` to `folder`."""

    folder: str = ""
    globs: tuple[str, ...] = ()
    activation: Activation = "always"
    mode: str = ""


Scopes = tuple[RuleScope, ...]
EVERYWHERE: Scopes = (RuleScope(),)


class Viewpoint(msgspec.Struct, frozen=True):
    """An agent's folder in its repository, and the `extract_words` of its prompt, if it has one."""

    folder: str
    words: frozenset[str] = frozenset()

    @property
    def distance_max(self) -> int:
        """The limit for a briefing. With a query, it leaves out only the rules of unrelated folders."""
        return BELOW if self.words else APPLIES

    def bind(self) -> dict[str, str]:
        """Return the bindings for DISTANCE."""
        return {"rule_folder": self.folder, "rule_words": " ".join(self.words)}

    def measure_distance(self, scopes: Scopes) -> int:
        if scopes == EVERYWHERE:
            return APPLIES
        return min(self._measure_base(scope, base) for scope in scopes for base in _list_bases(scope))

    def _measure_base(self, scope: RuleScope, base: list[str]) -> int:
        own = _split_path(self.folder)
        is_on_path = all(map(_matches_folder, own, base, strict=False))
        if is_on_path and len(own) >= len(base):
            return APPLIES if scope.activation == "always" and not scope.mode else OPTIONAL
        names = [name for name in base if name not in _GENERIC_FOLDERS and "*" not in name] or base
        wanted = extract_words(names[-1]) - extract_words(self.folder) - _FILLER_WORDS if self.words else frozenset()
        mentioned = list(map(self._mentions, wanted))
        if not _FIXTURE_FOLDERS.isdisjoint(base[:-1]):
            return NAMED if mentioned and all(mentioned) else FIXTURE
        if any(mentioned):
            return NAMED
        return BELOW if is_on_path else ELSEWHERE

    def _mentions(self, name: str) -> bool:
        """Look for a word in the prompt. Chinese and Japanese put no spaces around it."""
        return name in self.words or any(name in word for word in self.words if max(word) >= "\u3040")


def extract_words(text: str) -> frozenset[str]:
    """Return the words by which a prompt and a folder's name are compared, without a plural's `s`."""
    return frozenset(word.removesuffix("s") if len(word) > 3 else word for word in re.findall(r"[^\W_]+", text.lower()))


def _split_path(path: str) -> list[str]:
    return [part for part in path.split("/") if part not in {"", "."}]


def _matches_folder(name: str, pattern: str) -> bool:
    return name == pattern or (any(mark in pattern for mark in "*?[") and fnmatchcase(name, pattern))


def _list_bases(scope: RuleScope) -> list[list[str]]:
    """Return the folders that hold all the files of a scope, each as a list of names or patterns."""
    folder = _split_path(scope.folder)
    bases = []
    globs = [variant for glob in scope.globs if not glob.startswith("!") for variant in _expand_braces(glob)]
    for glob in globs:
        parts = _split_path(glob)
        if not glob.endswith("/"):
            parts = parts[:-1]
        base = list(takewhile(lambda part: "**" not in part, parts))
        # A nested rule may also write its globs from the repository's root.
        bases.append(base if base[: len(folder)] == folder else folder + base)
    return bases or [folder]


def _expand_braces(glob: str) -> list[str]:
    """Expand `{a,b}`. A glob with too many variants counts as matching everywhere."""
    if "{" not in glob:
        return [glob]
    import bracex  # imported late: hooks use this module, and few globs have braces

    # Unlike a shell, clients also expand `{a}` and `{a, b}`.
    glob = re.sub(r"(?<=[{,]) +| (?=[,}])", "", glob)
    glob = re.sub(r"\{([^{},]*)\}", r"\1", glob)
    try:
        return bracex.expand(glob, keep_escapes=True, limit=_GLOB_VARIANTS_MAX)
    except bracex.ExpansionLimitException, RecursionError:
        return ["**"]


def read_scopes(project: str, key: str | None, source: str | None, meta: Mapping[str, Any] | None) -> Scopes:
    """Return the scopes of a fact with these fields."""
    if not (key and source and "#" in key and "#" in source):
        return EVERYWHERE
    meta = meta or {}
    return _choose_scopes(project, key.partition("#")[0], meta.get("front_matter"), meta.get(META_KEY))


@lru_cache(_CACHE_ENTRIES)
def decode_scopes(project: str, document: str, details: str | None) -> Scopes:
    """Return the scopes of a row with COLUMNS."""
    front, stored = msgspec.json.decode(details or "[null,null]")
    return _choose_scopes(project, document, front, stored)


@lru_cache(_CACHE_ENTRIES)
def measure_row(project: str, document: str, details: str | None, folder: str, words: str) -> int:
    """Implement DISTANCE_FUNCTION."""
    return Viewpoint(folder, frozenset(words.split())).measure_distance(decode_scopes(project, document, details))


def _choose_scopes(project: str, document: str, front: object, stored: object) -> Scopes:
    if stored:
        with suppress(msgspec.ValidationError):  # a user can put anything into `meta`
            return msgspec.convert(stored, Scopes)
    return (derive_scope(project, document, front if isinstance(front, dict) else {}),)


def derive_scope(project: str, document: str, front: Mapping[str, object]) -> RuleScope:
    """Return the scope that a document has by its name and front matter. Only a client's rule file has one."""
    path = document.rpartition(":")[2]
    parts = path.split("/")
    start = _find_rule_start(parts)
    if start is None:
        return EVERYWHERE[0]
    # The user's own rules may be in a repository of dotfiles, whose folders mean nothing in other projects.
    is_outside = project == "user" or path.startswith(("/", "~/")) or ".zip/" in path
    globs, activation = _read_conditions({name.lower(): value for name, value in front.items()}, parts[-1])
    return RuleScope("" if is_outside else "/".join(parts[:start]), globs, activation, _read_mode(parts[start:]))


def _find_rule_start(parts: list[str]) -> int | None:
    """Return the place in a path where the client's own names begin, or None if it is not a rule file."""
    for place, name in enumerate(parts[:-1]):
        if name in _CLIENT_FOLDERS or (name == ".github" and parts[place + 1] in _COPILOT_RULES):
            return place
    if has_rule_name(parts) or parts[-1].startswith(".roorules-"):
        return len(parts) - 1
    return 0 if parts[-1].endswith(_RULE_SUFFIXES) else None


@lru_cache(_CACHE_ENTRIES)
def is_rule_document(document: str) -> bool:
    """Check by its name whether some client loads a document by itself, as it does with rule files and its memory."""
    parts = document.rpartition(":")[2].split("/")
    if has_rule_name(parts) or parts[-1].startswith(".roorules-") or parts[-1].endswith(_RULE_SUFFIXES):
        return True
    if parts[-1] == _AIDER_RULES or not _LOADED_FOLDERS.isdisjoint(parts):
        return True
    # A client's folder may also hold notes, such as `.claude/lessons.md`.
    start = _find_rule_start(parts)
    return start is not None and parts[start + 1].startswith(_LOADED_PREFIXES)


@lru_cache(_CACHE_ENTRIES)
def is_binding(document: str, *, is_imported: bool = False) -> bool:
    """Check for a rule file, or a Markdown file that one imports. A client's memory is neither."""
    parts = document.rpartition(":")[2].split("/")
    if ".." in parts:  # Any writer can choose a document's name, and a briefing may ask agents to read that file.
        return False
    if not is_rule_document(document):
        return is_imported and document.endswith(".md")
    below_client = "/".join(parts[(_find_rule_start(parts) or 0) + 1 :])
    return has_rule_name(parts) or (_MEMORY_FOLDERS.isdisjoint(parts) and not below_client.startswith(_MEMORY_PREFIXES))


def has_rule_name(parts: list[str]) -> bool:
    """Check for a name such as CLAUDE.md, in any case. In a `docs` folder, `gemini.md` is a page of a manual."""
    if parts[-1] in _RULE_FILES:
        return True
    return parts[-1].lower() in _LOWER_CASE_RULE_FILES and {"doc", "docs"}.isdisjoint(parts)


def _read_mode(parts: list[str]) -> str:
    path = "/".join(parts[:2])
    return path.partition("-")[2] if path.startswith((".roo/rules-", ".kilocode/rules-", ".roorules-")) else ""


def _read_conditions(front: Mapping[str, object], file_name: str) -> tuple[tuple[str, ...], Activation]:
    if not front:
        return (), "always"
    always = str(front.get("alwaysapply")).lower()
    if always == "true":
        return (), "always"
    for name in ("trigger", "inclusion", "type"):
        if activation := _ACTIVATIONS.get(str(front.get(name)).lower()):
            return (), activation
    if globs := tuple(glob for name in GLOB_PROPERTIES for glob in _split_globs(front.get(name))):
        has_exceptions = any(glob.startswith("!") for glob in globs)
        return globs if has_exceptions or ALL_FILES.isdisjoint(globs) else (), "always"
    if always == "false" or file_name.endswith(_RULE_SUFFIXES):
        return (), "requested" if front.get("description") else "manual"
    return (), "always"


def _split_globs(value: object) -> list[str]:
    text = ",".join(map(str, value)) if isinstance(value, list) else value
    if not isinstance(text, str):
        return []
    return [glob for entry in re.findall(r"(?:\{[^{}]*\}|[^,])+", text) if (glob := entry.strip(" \"'\n"))]


def share_scope(one: Scopes, other: Scopes) -> bool:
    """Check whether two documents speak of the same files. A folder's rule overrides a general one, and both hold."""
    return any((a.folder, a.globs, a.mode) == (b.folder, b.globs, b.mode) for a in one for b in other)


def describe_fields(project: str, key: str | None, source: str | None, meta: Mapping[str, Any] | None) -> str:
    """Return the label of a fact with these fields, such as `only in web/`, or "" if it needs none."""
    scopes = read_scopes(project, key, source, meta)
    if EVERYWHERE[0] in scopes:
        is_widened = META_KEY in (meta or ()) and read_scopes(project, key, source, None) != EVERYWHERE
        return WIDENED if is_widened else ""
    more = len(scopes) - _LABELLED_SCOPES_MAX
    return ONLY + " or ".join([*map(_describe_scope, scopes[:_LABELLED_SCOPES_MAX]), *[f"{more} more"] * (more > 0)])


def _describe_scope(scope: RuleScope) -> str:
    names = (("in", scope.folder and f"{scope.folder}/"), ("for", ", ".join(scope.globs)), ("in mode", scope.mode))
    parts = [f"{word} {format_label(name, _LABEL_CHARS_MAX)}" for word, name in names if name]
    return " ".join([*parts, _ACTIVATION_LABELS[scope.activation]]).strip()
