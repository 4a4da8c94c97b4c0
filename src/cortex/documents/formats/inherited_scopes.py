"""The scope that a file gets from the rule files that link to it or import it with `@path`."""

from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from cortex.base import limits
from cortex.base.rule_scopes import EVERYWHERE, RuleScope, Scopes, derive_scope
from cortex.documents.formats import files
from cortex.documents.formats.notes import front_matter
from cortex.documents.formats.notes.properties import NoteProperties
from cortex.errors import CortexError


class FileReference(NamedTuple):
    """A link or an import. `is_alias` if `origin` only stands for `target`, and has no text of its own."""

    origin: Path
    target: Path
    is_alias: bool


def read_own_scope(path: Path, project: str, root: Path | None) -> RuleScope:
    """Return the scope that a file has by its path and front matter. A link has its target's front matter."""
    try:
        files.check_size(path)
        lines = files.read_text(path, limits.IMPORT_MARKDOWN_BYTES_MAX).split("\n")
    except CortexError, OSError:
        lines = [""]  # discovery reports the file when it reads it
    front = NoteProperties(front_matter.extract(lines, after_comments=True).properties).meta
    name = path.relative_to(root).as_posix() if root and path.is_relative_to(root) else f"/{path.as_posix()}"
    return derive_scope(project, name.encode(errors="replace").decode(), front)


def inherit_scopes(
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
