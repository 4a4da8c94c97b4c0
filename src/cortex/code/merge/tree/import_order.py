"""The order of imports that both sides inserted at one place. A list that is sorted on both sides stays sorted.

The merge reads no settings, so it tries the orders of the usual formatters and takes the one that fits the file best.
"""

import re
import sys
from collections.abc import Callable, Iterator
from enum import Enum
from itertools import pairwise
from typing import Any, NamedTuple

from cortex.code.merge.tree.kinds import IMPORTS, SCRIPT_LANGUAGES, parse_kinds
from cortex.code.merge.tree.matching import ElementKey, KeyedElements
from cortex.code.merge.tree.nodes import MergeNode

_NAME_LISTS = parse_kinds("""
    import_from_statement future_import_statement named_imports export_clause use_list namespace_use_group
""")
_KEYWORDS = re.compile(r"^((pub(\(.*?\))?|import|from|use|using|mod|type|static|global|#\s*include)\s+)+")
_QUOTED = re.compile(r"""["'](.*?)["']""")
_RUBY_REQUIRE = re.compile(rb"require(_relative)? [\"']")
# The top folder of a path, and a folder in `src`. Deeper folders are often named after the library that they use.
_OWN_PACKAGE = re.compile(r"(?:^|(?<=\bsrc/))(\w+)/")
_RUST_ROOTS = {"self": 0, "super": 1, "crate": 2}

_SortKey = tuple[Any, ...]
_Order = Callable[[MergeNode], _SortKey]


class _Section(Enum):
    FUTURE = 0
    STANDARD = 1
    THIRD_PARTY = 2
    FIRST_PARTY = 3
    RELATIVE = 4


class ImportPlace(NamedTuple):
    """The sort key of an inserted import. A blank line separates imports of different groups."""

    group: tuple[int, int]
    key: _SortKey


def place_imports(ours: KeyedElements, theirs: KeyedElements, path: str) -> dict[ElementKey, ImportPlace]:
    """Return the places of the imports that only one side has, except those in an unsorted group.

    Places are comparable among the imports that lie between the same two shared elements.
    """
    our_groups = _split_groups(ours)
    their_groups = _split_groups(theirs)
    groups = our_groups + their_groups
    if not groups:
        return {}
    own_packages = {*_OWN_PACKAGE.findall(path), *_list_later_packages(our_groups), *_list_later_packages(their_groups)}
    orders = _list_orders(next(iter(groups[0].values())))
    order = max(orders, key=lambda order: sum(_is_sorted(group, order) for group in groups))
    shared = ours.keys() & theirs.keys()
    places: dict[ElementKey, ImportPlace] = {}
    for group in groups:
        if _is_sorted(group, order):
            places.update(_place_group(group, shared, order, own_packages))
    return places


def sort_names(ours: KeyedElements, theirs: KeyedElements) -> list[ElementKey]:
    """Return the keys of both lists: sorted if they are sorted lists of imports, and otherwise with ours first."""
    united = ours | theirs
    groups = [*_split_groups(ours), *_split_groups(theirs)]
    if [len(group) for group in groups] == [len(ours), len(theirs)]:
        for order in _list_orders(next(iter(groups[0].values()))):
            if all(_is_sorted(group, order) for group in groups):
                return sorted(united, key=lambda key: order(united[key].main))
    return list(united)


def _split_groups(elements: KeyedElements) -> list[dict[ElementKey, MergeNode]]:
    """Return the runs of imports that no blank line or other code interrupts."""
    groups: list[dict[ElementKey, MergeNode]] = [{}]
    for key, element in elements.items():
        is_import = _is_import(element.main)
        if not is_import or (element.gap or b"").count(b"\n") > 1:
            groups.append({})
        if is_import:
            groups[-1][key] = element.main
    return [group for group in groups if group]


def _place_group(
    group: dict[ElementKey, MergeNode], shared: set[ElementKey], order: _Order, own_packages: set[str]
) -> Iterator[tuple[ElementKey, ImportPlace]]:
    """Rank the end of the group above first, then new groups by their section, then the start of the group below."""
    section = _guess_section(next(iter(group.values())))
    if section == _Section.THIRD_PARTY and not own_packages.isdisjoint(map(_read_package, group.values())):
        section = _Section.FIRST_PARTY
    rank = (1, section.value) if shared.isdisjoint(group) else (2, 0)
    for key, node in group.items():
        if key in shared:
            rank = (0, 0)
        else:
            yield key, ImportPlace(rank, order(node))


def _is_sorted(group: dict[ElementKey, MergeNode], order: _Order) -> bool:
    return all(first <= second for first, second in pairwise(map(order, group.values())))


def _is_import(node: MergeNode) -> bool:
    if node.kind == "mod_item":
        return node.find_field("body") is None
    if node.kind == "export_statement":
        return node.find_field("source") is not None
    if node.language == "ruby":
        return bool(_RUBY_REQUIRE.match(node.text))
    return node.kind in IMPORTS or _is_listed_name(node)


def _is_listed_name(node: MergeNode) -> bool:
    """Check for one of the names in an import statement, or in Python's `__all__`."""
    if node.parent is None or node.is_comment:
        return False
    owner = node.parent.parent
    return node.parent.kind in _NAME_LISTS or (owner is not None and owner.read_field("left") == b"__all__")


def _guess_section(node: MergeNode) -> _Section:
    """Judge an import by its name alone, which cannot identify a first-party package."""
    if node.language not in ("go", "python") or _is_listed_name(node):
        return _Section.STANDARD
    package = _read_package(node)
    if node.language == "go":
        return _Section.THIRD_PARTY if "." in package.partition("/")[0] else _Section.STANDARD
    if not package:
        return _Section.RELATIVE
    if package == "__future__":
        return _Section.FUTURE
    return _Section.STANDARD if package in sys.stdlib_module_names else _Section.THIRD_PARTY


def _list_later_packages(groups: list[dict[ElementKey, MergeNode]]) -> list[str]:
    """List the packages in the groups below the third-party group, where formatters put the project's own."""
    named = [group for group in groups if _guess_section(next(iter(group.values()))) == _Section.THIRD_PARTY]
    return [_read_package(node) for group in named[1:] for node in group.values()]


def _read_package(node: MergeNode) -> str:
    """Return the top-level package, or in Go the repository. A relative import has none."""
    target = _read_target(node)
    if node.language == "go":
        return "/".join(target.split("/")[:3])
    return re.split(r"\W", target)[0]


def _list_orders(node: MergeNode) -> list[_Order]:
    """Return the known orders for an import, with the default of the language's usual formatter first."""
    preferred: list[_Order] = []
    if node.language == "python":
        preferred = [_order_by_type] if _is_listed_name(node) else [_order_as_isort, _order_relative_last]
    elif node.language in SCRIPT_LANGUAGES:
        preferred = [_order_relative_last]
    elif node.language == "rust":
        preferred = [_order_as_rustfmt, _order_as_rustfmt_2024]
    elif node.language == "csharp":
        preferred = [_order_system_first, _order_ignoring_case]
    elif node.language == "php":
        preferred = [_order_ignoring_case]
    return [*preferred, _order_by_target, _order_ignoring_case, _order_by_text]


def _read_target(node: MergeNode) -> str:
    """Return the imported path or name, without keywords and quotes."""
    text = node.text.decode()
    quoted = _QUOTED.search(text)
    return quoted[1] if quoted else _KEYWORDS.sub("", text).rstrip(";")


def _pad_numbers(text: str) -> str:
    """Make `int8` sort before `int16`."""
    return re.sub(r"\d+", lambda number: number[0].zfill(20), text)


def _rank_case(name: str) -> int:
    """Return 0 for a CONSTANT, 1 for a Class and 2 for any other name."""
    if len(name) > 1 and name.isupper():
        return 0
    return 1 if name[:1].isupper() else 2


def _order_by_text(node: MergeNode) -> _SortKey:
    return (node.text.rstrip(b";"),)


def _order_by_target(node: MergeNode) -> _SortKey:
    return (_read_target(node),)


def _order_ignoring_case(node: MergeNode) -> _SortKey:
    target = _read_target(node)
    return _pad_numbers(target.lower().replace("\\", " ")), target


def _order_by_type(node: MergeNode) -> _SortKey:
    return _rank_case(_read_target(node).partition(" ")[0]), _order_ignoring_case(node)


def _order_relative_last(node: MergeNode) -> _SortKey:
    """Put relative imports last, and the most distant of them first."""
    target = _read_target(node)
    distance = len(target) - len(target.lstrip("./"))
    return distance > 0, -distance, _order_ignoring_case(node)


def _order_as_isort(node: MergeNode) -> _SortKey:
    return node.kind == "import_from_statement", _order_relative_last(node)


def _order_system_first(node: MergeNode) -> _SortKey:
    return _read_target(node).partition(".")[0] != "System", _order_ignoring_case(node)


def _order_as_rustfmt(node: MergeNode) -> _SortKey:
    return tuple((_rank_segment(name), -_rank_case(name), name) for name in _read_target(node).split("::"))


def _order_as_rustfmt_2024(node: MergeNode) -> _SortKey:
    return tuple((_rank_segment(name), _pad_numbers(name)) for name in _read_target(node).split("::"))


def _rank_segment(name: str) -> int:
    return _RUST_ROOTS.get(name, 4 if name.startswith(("*", "{")) else 3)
