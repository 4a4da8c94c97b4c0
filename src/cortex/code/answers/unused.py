"""Detection of unused functions and classes. Doubtful cases count as used, because listed code may be deleted."""

import re
from collections import Counter
from collections.abc import Iterator

from msgspec.structs import asdict

from cortex.code.answers.conventions import is_decorated, is_language_hook
from cortex.code.answers.inquiry import Inquiry, find_owning_types, is_anonymous, list_bases
from cortex.code.answers.lookup import find_code_files
from cortex.code.answers.mentions import Doubt, find_doubt, is_exported, start_search
from cortex.code.answers.questions import FindUnused
from cortex.code.answers.results import UnusedCertainty, UnusedReport, UnusedUnit
from cortex.code.languages.tree_view import join_path, list_ancestors
from cortex.code.syntax.detection import COMPONENT_LANGUAGES
from cortex.code.testing import is_test_case, is_test_code
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS, UnitId

# A name counts as used, without being resolved, if this many files mention it for each file that defines it.
_MENTIONS_PER_DEFINITION = 4

# One possibly used symbol is listed for this many of the limit, because most of them are in use.
_LIMIT_PER_POSSIBLE = 5

_ENTRY_POINTS = {"main", "Main", "init", "lambda_handler"}
# Base classes that do not expose a type to other code, and those that call none of its own methods either.
_INERT_BASE = re.compile(r"\b(object|ABC|Generic|Protocol|NamedTuple|TypedDict|\w*Enum|\w*Exception|Clone|Copy)$")
_FRAMEWORK_EXCEPTION = re.compile(r"(?i)(http|api|click|status|response|web)\w*Exception$")
_EXTENSION = re.compile(r"\(\s*(\[[^\]]*\]\s*)*(ref |in )?this \S|\bextension ?[(<]")

# For each framework, the scripts whose exports it calls, relative to the folder of its configuration file.
_LOADED_FILES = {
    "astro": re.compile(r"(^|/)(pages/|actions/|middleware[./]|(content|live)\.config\.|content/config\.)"),
    "nuxt": re.compile(r"(^|/)(server/(api|routes|middleware|plugins|tasks)|middleware|plugins|modules|store)/"),
    "svelte": re.compile(r"(^|/)(\+[^/]*$|hooks[./]|params/|service-worker[./]|instrumentation\.)"),
    "vite": re.compile(r"(^|/)(\+[^/]*$|src/(hooks(\.server|\.client)?\.[jt]s$|params/))"),
}
_SCRIPT = re.compile(r"\.[cm]?[jt]sx?$")
_SUFFIXES = ("ts", "js", "mjs", "mts")
_PROPERTY_TYPES = frozenset({"Props", "$$Props", "$$Events", "$$Slots"})


def find_unused(inquiry: Inquiry, question: FindUnused) -> UnusedReport:
    """Find unused symbols, omitting the members of unused classes. Exported symbols are listed separately."""
    files = [path for path in find_code_files(inquiry, question.path) if not is_test_code(path)]
    exempt: Counter[str] = Counter()
    # Check nothing while indexing is incomplete, because an unindexed file may use any symbol.
    candidates = _list_candidates(inquiry, [] if inquiry.view.info.pending else files)
    checked = 0
    suspects = list[UnitId]()
    for unit in inquiry.iterate_until_deadline(candidates):
        checked += 1
        if reason := find_exemption(inquiry, unit):
            exempt[reason] += 1
        elif not _is_used(inquiry, unit):
            suspects.append(unit)
    unused, doubts = _separate_doubtful(inquiry, suspects)
    exempt.update(doubt.kind for doubt in doubts.values())
    exports = {unit for unit in unused if is_exported(inquiry, unit)}
    private = [unit for unit in unused if unit not in exports]
    possible = list(doubts)[: question.limit // _LIMIT_PER_POSSIBLE]
    inquiry.check_files(filter(inquiry.has_edges, inquiry.list_broken()))
    return inquiry.answer(
        UnusedReport,
        units=[_describe_unused(inquiry, unit) for unit in inquiry.cut(private, question.limit)],
        exported=[_describe_unused(inquiry, unit) for unit in inquiry.cut(sorted(exports), question.limit)],
        total=len(unused),
        checked=checked,
        exempt=dict(exempt.most_common()),
        possibly_used=[_describe(inquiry, unit, "possibly_used", doubts[unit].reason) for unit in possible],
        possibly_used_total=len(doubts),
    )


def _separate_doubtful(inquiry: Inquiry, suspects: list[UnitId]) -> tuple[list[UnitId], dict[UnitId, Doubt]]:
    """Split the symbols without known uses into the unused ones and those that may be used."""
    search = start_search(inquiry, suspects)
    broken = inquiry.list_broken()
    unused: list[UnitId] = []
    doubts: dict[UnitId, Doubt] = {}
    covered: set[UnitId] = set()
    for unit in inquiry.iterate_until_deadline(suspects):
        if unit in covered:
            continue
        if unit.path in broken:
            doubts[unit] = Doubt("its file is not fully parsed", f"its file has a {broken[unit.path]}")
        elif doubt := find_doubt(inquiry, unit, search):
            doubts[unit] = doubt
        elif not inquiry.partial:
            unused.append(unit)
            covered.update(inquiry.list_members(unit))
    return unused, doubts


def _describe_unused(inquiry: Inquiry, unit: UnitId) -> UnusedUnit:
    definition = inquiry.get_unit(unit)
    is_nested = inquiry.list_units(unit.path)[definition.parent or MODULE_UNIT].kind in CALLABLE_KINDS
    if not definition.exported or (is_nested and inquiry.view.language(unit.path) == "python"):
        return _describe(inquiry, unit, "private", "private and named nowhere")
    word = "exported" if is_exported(inquiry, unit) else "public"
    return _describe(inquiry, unit, "exported", f"{word}: other projects may use it")


def _describe(inquiry: Inquiry, unit: UnitId, certainty: UnusedCertainty, reason: str) -> UnusedUnit:
    return UnusedUnit(**asdict(inquiry.locate(unit)), certainty=certainty, reason=reason)


def find_exemption(inquiry: Inquiry, unit_id: UnitId) -> str | None:
    """Return the reason why external code may call a symbol implicitly, or None if there is none."""
    unit = inquiry.get_unit(unit_id)
    language = inquiry.view.language(unit_id.path) or ""
    members = inquiry.list_members(unit_id) if unit.kind in TYPE_KINDS else [unit_id]
    if any(is_test_case(unit_id.path, inquiry.get_unit(member)) for member in members):
        return "test"
    if any(inquiry.get_unit(member).name in _ENTRY_POINTS for member in members):
        return "entry point"
    if is_language_hook(language, unit):
        return "called by the language"
    if is_decorated(language, unit):
        return "decorated"
    if inquiry.list_units(unit_id.path)[unit.parent or MODULE_UNIT].signature.startswith("declare "):
        return "declares part of another module"
    # Callers of an extension method do not name its class, so only the methods can be reported.
    is_static_class = language == "csharp" and unit.kind == "class" and "static " in unit.signature
    if is_static_class and _EXTENSION.search(
        "\n".join(inquiry.read_lines(unit_id.path)[unit.line - 1 : unit.end_line])
    ):
        return "holds extension methods"
    return _find_framework_exemption(inquiry, unit_id) or _find_inherited_exemption(inquiry, unit_id)


def _find_inherited_exemption(inquiry: Inquiry, unit_id: UnitId) -> str | None:
    unit = inquiry.get_unit(unit_id)
    is_method = unit.kind in ("method", "property")
    if is_method and (overridden := inquiry.ask(inquiry.resolver.overrides, unit_id)):
        return "override" if overridden[0].target else "implements a trait of another crate"
    owners = find_owning_types(inquiry, unit_id)
    if is_method and not owners:
        return "member of an object"
    bases = list_bases(inquiry, owners + [unit_id] * (unit.kind in TYPE_KINDS))
    # A property may override a plain field. A mixin may override a member of any class that it is combined with.
    inherited = (one for edge in bases if owners and edge.target for one in inquiry.list_members(edge.target))
    if any(inquiry.get_unit(one).name == unit.name for one in inherited):
        return "override"
    is_private = unit.name.startswith("#") or "private " in unit.signature
    outside = [edge.name for edge in bases if edge.target is None]
    has_outside_base = any(not _INERT_BASE.search(name) or _FRAMEWORK_EXCEPTION.search(name) for name in outside)
    return "extends outside code" if has_outside_base and not is_private else None


def _list_candidates(inquiry: Inquiry, files: list[str]) -> Iterator[UnitId]:
    for path in files:
        for ordinal, unit in enumerate(() if path.endswith((".pyi", ".d.ts")) else inquiry.view.units(path)):
            if unit.kind in CALLABLE_KINDS | TYPE_KINDS and not is_anonymous(unit):
                yield UnitId(path, ordinal)


def _is_used(inquiry: Inquiry, unit: UnitId) -> bool:
    view = inquiry.view
    resolver = inquiry.resolver
    definition = inquiry.get_unit(unit)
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
    return definition.kind in ("method", "property") and bool(inquiry.ask(resolver.overriders, unit))


def _find_framework_exemption(inquiry: Inquiry, unit_id: UnitId) -> str | None:
    """Return the reason why a web framework may use a symbol that no code refers to, or None."""
    path = unit_id.path
    unit = inquiry.get_unit(unit_id)
    if inquiry.view.language(path) in COMPONENT_LANGUAGES:
        if unit.kind == "component":
            return "component, which a framework may load by its path"
        return "part of a component's interface" if unit.exported or unit.name in _PROPERTY_TYPES else None
    if not unit.exported or not _SCRIPT.search(path):
        return None
    for folder in list_ancestors(path):
        for framework, pattern in _LOADED_FILES.items():
            if pattern.search(path[len(folder) :]) and _has_configuration(inquiry, folder, framework):
                return "exported to a framework"
    return None


def _has_configuration(inquiry: Inquiry, folder: str, framework: str) -> bool:
    return any(inquiry.view.has_file(join_path(folder, f"{framework}.config.{suffix}")) for suffix in _SUFFIXES)
