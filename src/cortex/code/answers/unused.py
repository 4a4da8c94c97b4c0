"""Detection of unused functions and classes. Doubtful cases count as used, because listed code may be deleted."""

import re
from collections import Counter
from collections.abc import Iterator

from cortex.code.answers.frameworks import find_framework_exemption
from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.answers.lookup import find_code_files
from cortex.code.answers.mentions import UNFOLLOWED_FILE, find_code_mentions, find_name_prefixes
from cortex.code.answers.questions import FindUnused
from cortex.code.answers.results import UnusedReport
from cortex.code.answers.testing import is_test_case, is_test_code
from cortex.code.resolve.edges import CodeEdge
from cortex.code.syntax.decoding import decode_source
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS, UnitId

# A name counts as used, without being resolved, if this many files mention it for each file that defines it.
_MENTIONS_PER_DEFINITION = 4

_ENTRY_POINTS = {"main", "Main", "init", "lambda_handler"}
_RUNTIME_METHODS = re.compile(
    r"__\w+__|__(destruct|get|set|call|invoke|toString)|operator\b.*|[^\w#$].*|constructor|initialize|method_missing"
    r"|to_s|[tT]oString|toJSON|valueOf|[eE]quals|hashCode|GetHashCode|Dispose|finalize|(read|write)(Object|Resolve|Replace)"
)
# Decorators and base classes that do not expose a symbol to other code.
_INERT_DECORATOR = re.compile(
    r"[@#\[]*(\w+\.)*(staticmethod|classmethod|property|setter|cached_property|cache|lru_cache|dataclass|final"
    r"|(async)?contextmanager|derive|inline|must_use|Deprecated|SuppressWarnings)\b"
)
_INERT_BASE = re.compile(r"\b(object|ABC|Generic|Protocol|NamedTuple|TypedDict|\w*Enum|\w*Exception|Clone|Copy)$")
# In these languages any name can be imported, so being public does not suggest external use.
_WITHOUT_EXPORTS = {"python", "ruby"}
_WORD = re.compile(r"\w+")
# Matches "charge", "billing.charge", "name = billing:charge" and Ruby's :charge, but not a sentence.
_QUOTED_NAME = re.compile(r"""["'](?:[\w-]+ ?= ?)?(?:\w+[.:#@/]+)*(\w+)["']|[ (\[]:(\w+)""")


def find_unused(inquiry: Inquiry, question: FindUnused) -> UnusedReport:
    """Find unused symbols, omitting the members of unused classes. Exported symbols are listed separately."""
    files = [path for path in find_code_files(inquiry, question.path) if not is_test_code(path)]
    named, prefixes = _scan_texts(inquiry)
    unused: list[UnitId] = []
    covered: set[UnitId] = set()
    exempt: Counter[str] = Counter()
    checked = 0
    # Check nothing while indexing is incomplete, because an unindexed file may use any symbol.
    for unit in inquiry.iterate_until_deadline(_list_candidates(inquiry, [] if inquiry.view.info.pending else files)):
        checked += 1
        if unit in covered:
            continue
        name = inquiry.get_unit(unit).name
        if reason := find_exemption(inquiry, unit):
            exempt[reason] += 1
        elif _is_used(inquiry, unit) or inquiry.partial:
            continue
        elif name in named or name.startswith(prefixes):
            exempt["named in a string, configuration or unparsed file"] += 1
        elif any(find_code_mentions(inquiry, unit)):
            exempt["its name occurs in other code"] += 1
        elif not inquiry.partial:
            unused.append(unit)
            covered.update(inquiry.list_members(unit))
    exports = {unit for unit in unused if _is_exported(inquiry, unit)}
    private = [unit for unit in unused if unit not in exports]
    inquiry.check_files(filter(inquiry.has_edges, inquiry.list_broken()))
    return inquiry.answer(
        UnusedReport,
        units=[inquiry.locate(unit) for unit in inquiry.cut(private, question.limit)],
        exported=[inquiry.locate(unit) for unit in inquiry.cut(sorted(exports), question.limit)],
        total=len(unused),
        checked=checked,
        exempt=dict(exempt.most_common()),
    )


def find_exemption(inquiry: Inquiry, unit_id: UnitId) -> str | None:
    """Return the reason why external code may call a symbol implicitly, or None if there is none."""
    unit = inquiry.get_unit(unit_id)
    members = inquiry.list_members(unit_id) if unit.kind in TYPE_KINDS else [unit_id]
    if any(is_test_case(unit_id.path, inquiry.get_unit(member)) for member in members):
        return "test"
    if any(inquiry.get_unit(member).name in _ENTRY_POINTS for member in members):
        return "entry point"
    if unit.kind == "constructor" or _RUNTIME_METHODS.fullmatch(unit.name) or unit.qualified_name.startswith("JSX."):
        return "called by the language"
    if not all(map(_INERT_DECORATOR.match, unit.decorators)):
        return "decorated"
    if inquiry.list_units(unit_id.path)[unit.parent or MODULE_UNIT].signature.startswith("declare "):
        return "declares part of another module"
    return find_framework_exemption(inquiry, unit_id) or _find_inherited_exemption(inquiry, unit_id)


def _find_inherited_exemption(inquiry: Inquiry, unit_id: UnitId) -> str | None:
    unit = inquiry.get_unit(unit_id)
    is_method = unit.kind in ("method", "property")
    if is_method and inquiry.ask(inquiry.resolver.overrides, unit_id):
        return "override"
    owners = _find_owning_types(inquiry, unit_id)
    if is_method and not owners:
        return "member of an object"
    bases = _list_bases(inquiry, owners + [unit_id] * (unit.kind in TYPE_KINDS))
    # A property may override a plain field. A mixin may override a member of any class that it is combined with.
    inherited = (one for edge in bases if owners and edge.target for one in inquiry.list_members(edge.target))
    if any(inquiry.get_unit(one).name == unit.name for one in inherited):
        return "override"
    is_private = unit.name.startswith("#") or "private " in unit.signature
    has_outside_base = any(edge.target is None and not _INERT_BASE.search(edge.name) for edge in bases)
    return "extends outside code" if has_outside_base and not is_private else None


def _list_candidates(inquiry: Inquiry, files: list[str]) -> Iterator[UnitId]:
    for path in files:
        for ordinal, unit in enumerate(() if path.endswith((".pyi", ".d.ts")) else inquiry.view.units(path)):
            if unit.kind in CALLABLE_KINDS | TYPE_KINDS and not is_anonymous(unit):
                yield UnitId(path, ordinal)


def _is_exported(inquiry: Inquiry, unit: UnitId) -> bool:
    return inquiry.get_unit(unit).exported and inquiry.view.language(unit.path) not in _WITHOUT_EXPORTS


def _is_used(inquiry: Inquiry, unit: UnitId) -> bool:
    view, resolver, definition = inquiry.view, inquiry.resolver, inquiry.get_unit(unit)
    if len(view.files_mentioning(definition.name)) >= _MENTIONS_PER_DEFINITION * len(
        view.find_files_defining(definition.name)
    ):
        return True
    # Overloads count as used if any one of them is. The same applies to a property's getter and setter.
    units = enumerate(view.units(unit.path))
    variants = [UnitId(unit.path, ordinal) for ordinal, one in units if one.qualified_name == definition.qualified_name]
    inside = set(inquiry.list_members(unit))
    for query in (resolver.references, resolver.callers):
        for edge in (edge for variant in variants for edge in inquiry.ask(query, variant)):
            if edge.source not in inside:
                inquiry.edges[edge.certainty] += 1
                return True
    return definition.kind == "method" and bool(inquiry.ask(resolver.overriders, unit))


def _find_owning_types(inquiry: Inquiry, member: UnitId) -> list[UnitId]:
    owner = inquiry.get_unit(member).qualified_name.rpartition(".")[0]
    if not owner:
        return []
    units = enumerate(inquiry.view.units(member.path))
    nearby = [UnitId(member.path, ordinal) for ordinal, unit in units if unit.qualified_name == owner]
    owners = nearby or inquiry.find_named(owner.rpartition(".")[2])
    return [unit for unit in owners if inquiry.get_unit(unit).kind in TYPE_KINDS]


def _list_bases(inquiry: Inquiry, types: list[UnitId]) -> list[CodeEdge]:
    """List an edge to each ancestor of the types and of their direct subclasses."""
    waiting = types + [edge.source for unit in types for edge in inquiry.ask(inquiry.resolver.subclasses, unit)]
    seen, bases = set(waiting), []
    while waiting:
        for edge in inquiry.ask(inquiry.resolver.bases, waiting.pop()):
            if edge.target not in seen:
                bases.append(edge)
                if edge.target is not None:
                    seen.add(edge.target)
                    waiting.append(edge.target)
    return bases


def _scan_texts(inquiry: Inquiry) -> tuple[set[str], tuple[str, ...]]:
    """Return the prefixes of computed names, and the symbol names that occur in strings or unanalyzed files."""
    view, broken = inquiry.view, inquiry.list_broken()
    defined, named, prefixes = set(view.list_unit_names()), set[str](), set[str]()
    for path in inquiry.iterate_until_deadline(view.files):
        is_code = inquiry.has_edges(path)
        if not is_code and not UNFOLLOWED_FILE.search(path):
            continue
        text = decode_source(view.read_file(path) or b"")
        if is_code and path not in broken:
            named |= defined.intersection(map("".join, _QUOTED_NAME.findall(text)))
            prefixes.update(match[1] for match in find_name_prefixes(text))
        else:
            named |= defined.intersection(_WORD.findall(text))
    return named, tuple(prefixes)
