"""Lookup of symbols by a user-supplied name. All matches are returned, instead of guessing the intended one."""

import difflib
import os
import posixpath
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from cortex.code.answers.inquiry import Inquiry, make_file_unit_id
from cortex.code.answers.overloads import format_overload, has_parameter_types, split_overload
from cortex.code.answers.phrases import join_some
from cortex.code.answers.unindexed import warn_of_nested_repositories, warn_of_unindexed_languages
from cortex.code.languages.component_names import to_pascal_case
from cortex.code.languages.javascript.module_finder import ModuleFinder
from cortex.code.units import COMPONENT_UNIT, TYPE_KINDS, Unit, UnitId
from cortex.errors import CortexError, Invalid, NotFound, TimedOut

SUGGESTIONS_MAX = 5
_PARTS_MAX = 32

_SEPARATOR = re.compile(r"::|->|[.#/\\:]")
_AFTER_PATH = re.compile(r"::?|#")
# A line number such as `12`, or a variant from an editor or compiler: `12:5`, `12-30`, `12,15`, `L12`.
_LINE = re.compile(r"L?([0-9]{1,9})(?:[-:,]L?[0-9]*)*")
_RELATIVE_PREFIXES = {"crate", "self", "this", "super"}


def find_units(inquiry: Inquiry, name: str) -> list[UnitId]:
    """Find the symbols that match `name`, or raise NotFound. A file or folder matches as module symbols."""
    name = name.strip().removesuffix("()")
    _refuse_other_worktree(inquiry, name)
    units = _find_named(inquiry, name) or _find_overload(inquiry, name)
    if not units:
        raise _make_not_found_error(inquiry, name)
    return [unit for unit in units if not unit.ordinal or not _repeats_other_name(inquiry.get_unit(unit))] or units


def find_code_units(inquiry: Inquiry, name: str) -> list[UnitId]:
    """Find symbols as `find_units` does. Also record the unparsed files that may use them."""
    units = find_units(inquiry, name)
    units = [unit for unit in units if inquiry.has_edges(unit.path)] or units
    inquiry.check_users(units)
    return units


def find_code_files(inquiry: Inquiry, name: str | None) -> list[str]:
    """Find the files that match a path, module or symbol and support call analysis. None matches all such files."""
    if name is None:
        paths: Iterable[str] = inquiry.view.sources
    else:
        paths = _find_path(inquiry, name) or {unit.path for unit in find_code_units(inquiry, name)}
    return sorted(filter(inquiry.has_edges, paths))


def find_other_worktree(inquiry: Inquiry, name: str) -> tuple[Path, str] | None:
    """If `name` has a path into another worktree, return that worktree's root and the name relative to it."""
    root = inquiry.view.tree.root
    if root is None or Path(name).name == name or name.partition(":")[0] in inquiry.view.files:
        return None
    path = Path(os.path.normpath(root / inquiry.folder / name))
    owners = [Path(one.root) for one in inquiry.workspace.worktrees() if path.is_relative_to(one.root)]
    owner = max(owners, default=root)
    return None if owner == root else (owner, path.relative_to(owner).as_posix())


def _refuse_other_worktree(inquiry: Inquiry, name: str) -> None:
    """Reject a path in another worktree. Suggesting this tree's file of the same name would show the wrong code."""
    if other := find_other_worktree(inquiry, name):
        raise Invalid(
            f"{name!r} is in a different worktree from {inquiry.view.tree.root}",
            f"retry with `tree` (--tree) set to {other[0]}",
        )


def _repeats_other_name(unit: Unit) -> bool:
    """Check whether a symbol only repeats another's name, as a prototype or the constructor `Cart.Cart` does."""
    is_named_after_class = unit.qualified_name.split(".")[-2:] == [unit.name, unit.name]
    return unit.kind == "declaration" or (unit.kind == "constructor" and is_named_after_class)


def _find_named(inquiry: Inquiry, name: str) -> list[UnitId]:
    units = _find_in_files(inquiry, name)
    return _find_anywhere(inquiry, name) if units is None and name else units or []


def _find_overload(inquiry: Inquiry, name: str) -> list[UnitId]:
    """Find the functions for a name with parameter types, such as `Cart.add(Item, int)`."""
    function, types = split_overload(name)
    units = _find_named(inquiry, function) if types else []
    matches = [unit for unit in units if has_parameter_types(inquiry.get_unit(unit), types)]
    if units and not matches:
        known = [inquiry.locate(unit).address + format_overload(inquiry.get_unit(unit)) for unit in units]
        raise NotFound(f"{function[:200]} has no overload {types[:200]}", f"did you mean {join_some(known)}?")
    return matches


def _find_anywhere(inquiry: Inquiry, name: str) -> list[UnitId]:
    is_word = _SEPARATOR.search(name) is None
    if not is_word and (paths := _find_path(inquiry, name)):
        return [make_file_unit_id(path) for path in paths]
    parts = _split_name(name)
    candidates = inquiry.find_named(parts[-1]) if parts else []
    exact = [unit for unit in candidates if _ends_with(_list_qualifiers(inquiry, unit), parts)]
    # Prefer code to a document heading or data key of the same name.
    return (
        [unit for unit in exact if inquiry.has_edges(unit.path)]
        or _find_by_tag(inquiry, name)
        or [make_file_unit_id(path) for path in _find_files(inquiry, name) if not exact or inquiry.has_edges(path)]
        or exact
        or inquiry.find_named(name)
        or [unit for unit in candidates if _is_subsequence(parts, _list_qualifiers(inquiry, unit))]
        or _find_inherited(inquiry, parts, candidates)
    )


def _find_by_tag(inquiry: Inquiry, name: str) -> list[UnitId]:
    """Find the components that templates call `name`, such as `pay-button`, or Nuxt's `BaseButton` for base/Button."""
    tag = to_pascal_case(name) if "-" in name and "." not in name else name
    files = ModuleFinder(inquiry.view).nuxt.list_component_files(tag)
    named = inquiry.find_named(tag) if tag != name else []
    units = [*named, *(UnitId(path, COMPONENT_UNIT) for path in files if len(inquiry.view.units(path)) > 1)]
    return sorted({unit for unit in units if inquiry.get_unit(unit).kind == "component"})


def _find_in_files(inquiry: Inquiry, name: str) -> list[UnitId] | None:
    """Find the symbols for `path:name` or `path:line`. Return None if the name does not start with a path."""
    view = inquiry.view
    full_path = name.removeprefix("./")
    separators = list(_AFTER_PATH.finditer(name, 2 if re.match(r"\w:[\\/]", name) else 1))
    if not separators or full_path in view.files or view.has_folder(full_path):
        return None
    # The path itself may contain a separator, as in `C#/Cart.cs:total`.
    separator = next((one for one in separators if name[: one.start()] in view.files), separators[0])
    path = name[: separator.start()]
    rest = name[separator.end() :]
    is_qualifier = separator[0] != ":" and not re.search(r"[./]", path)
    paths = [] if is_qualifier else _find_files(inquiry, path)
    if not paths:
        return None
    if line := _LINE.fullmatch(rest):
        return _find_at_line(inquiry, paths, int(line[1]))
    units = [UnitId(path, ordinal) for path in paths for ordinal in range(len(inquiry.list_units(path)))]
    names = {unit: inquiry.get_unit(unit).qualified_name for unit in units}
    parts = _split_name(rest)
    return [unit for unit in units if names[unit] == rest] or [
        unit for unit in units if _ends_with(_split_name(names[unit]), parts)
    ]


def _find_at_line(inquiry: Inquiry, paths: Sequence[str], line: int) -> list[UnitId]:
    matches = []
    for path in paths:
        units = inquiry.list_units(path)
        if around := [ordinal for ordinal, unit in enumerate(units) if unit.line <= line <= unit.end_line]:
            # A symbol can be listed after those inside it, as an enum constant is after its methods.
            innermost = min(reversed(around), key=lambda ordinal: units[ordinal].end_line - units[ordinal].line)
            matches.append(inquiry.find_owner(UnitId(path, innermost), line))
    if not matches:
        raise NotFound(f"{paths[0]} has no line {line}", f"its last line is {inquiry.list_units(paths[0])[0].end_line}")
    return matches


def _find_path(inquiry: Inquiry, name: str) -> list[str]:
    """Find a file, or a folder's source files. Try the path relative to the caller's folder, then to the root."""
    view = inquiry.view
    for start in (inquiry.folder,) if name.startswith("..") else (inquiry.folder, ""):
        path = view.tree.locate(name, start)
        if path in view.files:
            return [path]
        if view.has_folder(path):
            return sorted(source for source in view.sources if not path or source.startswith(f"{path}/"))
    return []


def _find_files(inquiry: Inquiry, name: str) -> list[str]:
    if paths := _find_path(inquiry, name):
        return paths
    if paths := [path for path in inquiry.view.files_named(posixpath.basename(name)) if path.endswith(f"/{name}")]:
        return sorted(paths)
    parts = _split_name(name)
    similar = [path for path in inquiry.view.sources if parts and parts[-1] in path]
    return sorted(path for path in similar if _ends_with(_split_module(path), parts))


def _find_inherited(inquiry: Inquiry, parts: Sequence[str], members: Sequence[UnitId]) -> list[UnitId]:
    """For `Child.method`, find the member of that name in the nearest base classes that define it."""
    if len(parts) < 2 or not members:
        return []
    types = {unit for unit in inquiry.find_named(parts[-2]) if inquiry.get_unit(unit).kind in TYPE_KINDS}
    types = {unit for unit in types if _is_subsequence(parts[:-1], _list_qualifiers(inquiry, unit))}
    seen = set(types)
    while types:
        types = {edge.target for unit in types for edge in inquiry.ask(inquiry.resolver.bases, unit) if edge.target}
        types -= seen
        seen |= types
        inherited = {member for base in types for member in inquiry.list_members(base)}
        if matches := [member for member in members if member in inherited]:
            inquiry.notes.append(f"{parts[-2]} inherits {parts[-1]}.")
            return matches
    return []


def _split_name(name: str) -> list[str]:
    parts = [part.strip("(*) ") or part for part in _SEPARATOR.split(name)[-_PARTS_MAX:] if part]
    return parts[1:] if len(parts) > 1 and parts[0] in _RELATIVE_PREFIXES else parts


def _split_module(path: str) -> list[str]:
    parts = _SEPARATOR.split(posixpath.splitext(path)[0])
    return parts[:-1] if parts[-1] in ("__init__", "mod") else parts


def _list_qualifiers(inquiry: Inquiry, unit: UnitId) -> list[str]:
    return [*_split_module(unit.path), *_split_name(inquiry.get_unit(unit).qualified_name)]


def _ends_with(qualifiers: list[str], parts: list[str]) -> bool:
    return bool(parts) and qualifiers[-len(parts) :] == parts


def _is_subsequence(parts: Sequence[str], qualifiers: Sequence[str]) -> bool:
    """Check whether a name matches when parts are skipped, as `flask.Flask` matches `flask/app.py:Flask`."""
    remaining = iter(qualifiers)
    return all(part in remaining for part in parts)


def _make_not_found_error(inquiry: Inquiry, name: str) -> CortexError:
    tree = inquiry.view.info
    if tree.pending:
        return TimedOut(
            f"{name[:200]!r} was not found yet in {tree.describe()}", "try again when indexing has finished"
        )
    word = (_split_name(name) or [name])[-1]
    near = _suggest_names(inquiry, name, word)
    hints = [f"did you mean {', '.join(near)}?" if near else "use `cortex code search` to search by keyword"]
    inquiry.check_words({word})
    if inquiry.unparsed:
        hints.insert(0, f"it may be in {join_some(list(inquiry.unparsed))}, which could not be parsed")
    hints += warn_of_unindexed_languages(inquiry.view)
    hints += warn_of_nested_repositories(inquiry.view)
    return NotFound(f"no symbol or file is named {name[:200]!r} in {tree.describe()}", "; ".join(hints))


def _suggest_names(inquiry: Inquiry, name: str, word: str) -> list[str]:
    view = inquiry.view
    if ":" not in name and ("/" in name or any(path.endswith(f".{word}") for path in view.sources)):
        names = _pick_similar(posixpath.basename(name), {posixpath.basename(path) for path in view.sources})
        return [path for near in names for path in sorted(view.files_named(near))][:SUGGESTIONS_MAX]
    if same := inquiry.find_named(word):
        return [inquiry.locate(unit).address for unit in same[:SUGGESTIONS_MAX]]
    return _pick_similar(word, view.list_unit_names())


def _pick_similar(word: str, names: Iterable[str]) -> list[str]:
    """Pick likely misspellings of the word first, then names that contain it."""
    word = word.lower()
    # A typo leaves the start or the end of a word intact. Filtering on that is much faster than comparing every name.
    candidates = (
        name
        for name in names
        if " " not in name and ((lower := name.lower())[:2] == word[:2] or lower[-2:] == word[-2:] or word in lower)
    )
    spellings = {name.lower(): name for name in sorted(candidates)}
    close = difflib.get_close_matches(word, spellings, SUGGESTIONS_MAX, cutoff=0.75)
    containing = sorted((lower for lower in spellings if len(word) > 2 and word in lower), key=len)
    return [spellings[lower] for lower in dict.fromkeys([*close, *containing])][:SUGGESTIONS_MAX]
