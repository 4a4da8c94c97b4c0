"""Impact analysis: the symbols that depend on a change, its risk, and the tests that cover it."""

import posixpath
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from cortex.base.plurals import format_count
from cortex.code.answers.changes import UnitChange, find_dangling_uses, list_effective_changes, list_use_edges
from cortex.code.answers.common_names import drop_other_receivers, drop_unrelated_tests
from cortex.code.answers.entry_points import (
    AMBIENT_KINDS,
    COMPUTED_URL,
    UNCALLED,
    OpenEntry,
    classify_entry,
    describe_entries,
)
from cortex.code.answers.inquiry import Inquiry, make_file_unit_id
from cortex.code.answers.lookup import find_code_units
from cortex.code.answers.mentions import note_mentions
from cortex.code.answers.nearness import GUESS_DISTANCE, measure_distances, order_tests
from cortex.code.answers.page_builder import PathFilter, report_page
from cortex.code.answers.questions import (
    IMPACT_DEPTH,
    IMPACT_TOKENS,
    ITEMS_DEFAULT,
    TESTS_DEPTH,
    AssessImpact,
    FindTests,
)
from cortex.code.answers.results import CallReport, ChangeKind, ChangeRisk, RiskLevel
from cortex.code.answers.runners.commands import build_commands, build_shorter_commands, build_suite_commands
from cortex.code.answers.steps import (
    GUESSES_FOLLOWED_MAX,
    WALKED_UNITS_MAX,
    UnitStep,
    describe_step,
    expand_containers,
    list_incoming_steps,
    select_followed,
    walk_steps,
)
from cortex.code.answers.web.users import SymbolUsers, WebUsers
from cortex.code.resolve.edges import CodeEdge
from cortex.code.testing import is_fixture, is_script, is_test_case, is_test_code, is_test_file
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import name_some
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, UnitId
from cortex.code.workspaces import session_rows
from cortex.documents.watchlist import checkouts
from cortex.errors import Invalid, NotFound, TooLarge
from cortex.git import paths
from cortex.git.program import Git

# Each threshold that is reached adds a point of risk.
_AFFECTED_UNITS = (5, 20, 100)
_AFFECTED_FILES = (10,)
_COMPLEXITY = 15
_HIGH_RISK_POINTS = 3
_CACHED_STEPS_MAX = 10_000
_SEARCHED_FILES_PER_ITEM = 10
_REMOVED = "removed"
_CACHE_KEY = "users of symbols"

_HEAD = re.compile(r"^(HEAD|@)(?=$|[~^])")


class _Impact(NamedTuple):
    """The named or changed symbols, and the dependency steps that lead to every affected symbol."""

    units: list[UnitId]
    origins: list[UnitId]
    changes: list[UnitChange] | None
    dangling: list[UnitStep]
    steps: list[UnitStep]
    # The steps within the depth to which affected symbols are listed.
    near_steps: list[UnitStep]
    depth: int = 0
    is_incomplete: bool = False
    entries: Sequence[OpenEntry] = ()
    # Test code that the walk did not reach, and that may request one of its routes. It never widens the command.
    computed_requests: Sequence[OpenEntry] = ()
    templates: Sequence[UnitId] = ()
    is_web: bool = False
    since: str | None = None
    distances: Mapping[UnitId, int] = {}


class _Commands(NamedTuple):
    """The commands to run, those for the whole suite if the former may miss tests, and shorter replacements."""

    chosen: list[str]
    wider: list[str]
    shorter: list[list[str]]


class _UserCache:
    """The users of the symbols that walks have visited, each with the notes that its search added.

    It lasts until the tree changes, so `impact` and `tests` share a walk, and so do symbols with common callers.
    """

    def __init__(self) -> None:
        self.size = 0
        self._users: dict[UnitId, tuple[SymbolUsers, list[str]]] = {}

    def list_users(self, inquiry: Inquiry, web: WebUsers, unit_id: UnitId) -> SymbolUsers:
        if unit_id in self._users:
            users, notes = self._users[unit_id]
            inquiry.notes += notes
            return users
        start = len(inquiry.notes)
        if web.covers(unit_id):
            calls = inquiry.ask(inquiry.resolver.callers, unit_id, level=0)
            users = web.list_users(unit_id, [*calls, *inquiry.ask(inquiry.resolver.references, unit_id)])
            users.steps.extend(_list_fixture_users(inquiry, unit_id))
        else:
            steps = drop_other_receivers(inquiry, unit_id, list_further_users(inquiry, unit_id))
            users = SymbolUsers(steps, _list_declared_entries(inquiry, unit_id))
        if not inquiry.partial:
            self._users[unit_id] = users, inquiry.notes[start:]
            self.size += 1 + len(users.steps)
        return users


class _BoundedWalk:
    """A walk over dependent symbols that searches at most `files_max` different files.

    A few steps from a central symbol reach most of a large tree, which would take longer than the deadline. The budget
    counts files instead of time, so that `impact` and `tests` stop at the same symbols.
    """

    def __init__(self, inquiry: Inquiry, users: _UserCache, files_max: int) -> None:
        self._inquiry = inquiry
        self._users = users
        self._files_max = files_max
        self._searched: set[str] = set()
        self._is_followed: dict[UnitId, bool] = {}
        self._entries: dict[UnitId, list[OpenEntry]] = {}
        self.web = WebUsers(inquiry)
        # The steps that leave each symbol, before the walk lowers their certainty.
        self.steps_from: dict[UnitId, list[UnitStep]] = {}

    def list_first_users(self, origin: UnitId) -> list[UnitStep]:
        inquiry = self._inquiry
        if origin.ordinal == MODULE_UNIT and self.web.is_template(origin.path):
            inquiry.unparsed.pop(origin.path, None)
            users = self.web.list_renderers(origin)
            self._entries[origin] = users.entries
            return users.steps
        if not self.web.covers(origin):
            self._entries[origin] = _list_declared_entries(inquiry, origin)
            return drop_other_receivers(inquiry, origin, list_direct_users(inquiry, origin))
        users = self.web.list_users(origin, _list_direct_edges(inquiry, origin))
        self._entries[origin] = users.entries
        return users.steps + _list_fixture_users(inquiry, origin)

    def list_users(self, unit_id: UnitId) -> list[UnitStep]:
        if unit_id.ordinal == MODULE_UNIT or is_test_case(unit_id.path, self._inquiry.get_unit(unit_id)):
            return []
        if unit_id not in self._is_followed:
            self._is_followed[unit_id] = len(self._inquiry.view.sources) <= self._files_max or self._reserve(unit_id)
        if not self._is_followed[unit_id]:
            return []
        users = self._users.list_users(self._inquiry, self.web, unit_id)
        self._entries.setdefault(unit_id, users.entries)
        self.steps_from.setdefault(unit_id, users.steps)
        return users.steps

    def list_entries(
        self, origins: Iterable[UnitId], steps: Sequence[UnitStep], distances: Mapping[UnitId, int]
    ) -> list[OpenEntry]:
        """List the entry points that the walk has met, and the symbols at which a limit stopped it."""
        inquiry = self._inquiry
        depths = {step.unit: step.depth for step in sorted(steps, key=lambda step: -step.depth)}
        depths |= dict.fromkeys(origins, 0)
        entries = [
            entry._replace(depth=depths.get(unit, 0), is_guess=distances.get(unit, 0) >= GUESS_DISTANCE)
            for unit, own in self._entries.items()
            for entry in own
        ]
        for step in steps:
            if step.unit in self._entries or step.is_guess or is_test_file(step.unit.path):
                continue
            if self.web.covers(step.unit) and not is_test_case(step.unit.path, inquiry.get_unit(step.unit)):
                entries.append(
                    OpenEntry("search limit", inquiry.locate(step.unit).address, is_ambient=True, depth=step.depth)
                )
            elif step.unit.ordinal == MODULE_UNIT and step.relation not in ("route", "import", "type_import"):
                entries += [OpenEntry("top-level code", f"{step.site}:{line}") for line in step.lines[:1]]
        if inquiry.partial:
            entries.append(OpenEntry("deadline", "all callers", is_ambient=True))
        return entries

    def count_skipped(self) -> int:
        return sum(not is_followed for is_followed in self._is_followed.values())

    def _reserve(self, unit_id: UnitId) -> bool:
        """Count a symbol's files if they fit. Constructors and special methods are searched for by their class name."""
        if len(self._searched) >= self._files_max:
            return False
        unit = self._inquiry.get_unit(unit_id)
        is_special = unit.kind == "constructor" or unit.name.endswith("__")
        name = unit.qualified_name.split(".")[-2:][0] if is_special else unit.name
        files = {unit_id.path, *self._inquiry.view.files_mentioning(name)} - self._searched
        if fits := len(self._searched) + len(files) <= self._files_max:
            self._searched |= files
        return fits


def assess_impact(inquiry: Inquiry, question: AssessImpact) -> CallReport:
    # Tests are further away than the symbols worth listing. A depth below the default narrows both.
    test_depth = question.depth if question.depth < IMPACT_DEPTH else max(question.depth, TESTS_DEPTH)
    spread = _trace_impact(inquiry, question, test_depth)
    tests = _select_tests(inquiry, spread)
    affected = _select_affected(inquiry, spread, spread.near_steps)
    if beyond := len(_select_affected(inquiry, spread, spread.steps)) - len(affected):
        inquiry.notes.append(f"Also affected, at a depth above {question.depth}: {format_count(beyond, 'symbol')}.")
    page = report_page(inquiry, question, {"affected": [step._replace(weaker=()) for step in affected]})
    return replace(
        _report_tests(inquiry, question, spread, tests),
        mode="impact",
        risk=_assess_risk(inquiry, spread, affected, tests),
        affected_total=page["total"],
        max_tokens=IMPACT_TOKENS if question.limit <= ITEMS_DEFAULT else None,
        **page,
    )


def find_tests(inquiry: Inquiry, question: FindTests) -> CallReport:
    spread = _trace_impact(inquiry, question, question.depth)
    report = _report_tests(inquiry, question, spread, _select_tests(inquiry, spread))
    return replace(report, is_brief=question.limit == ITEMS_DEFAULT and not question.path)


def list_direct_users(inquiry: Inquiry, unit: UnitId) -> list[UnitStep]:
    """List the code that calls, reads, extends or overrides a symbol. A mere import does not count."""
    return list_incoming_steps(inquiry, unit, _list_direct_edges(inquiry, unit)) + _list_fixture_users(inquiry, unit)


def _list_direct_edges(inquiry: Inquiry, unit: UnitId) -> list[CodeEdge]:
    edges = [edge for edge in list_use_edges(inquiry, inquiry.resolver, unit) if edge.kind != "import"]
    if inquiry.get_unit(unit).kind == "method":
        edges += inquiry.ask(inquiry.resolver.overriders, unit)
    return edges


def _list_declared_entries(inquiry: Inquiry, unit: UnitId) -> list[OpenEntry]:
    kind = classify_entry(unit.path, inquiry.get_unit(unit))
    return [OpenEntry(kind, inquiry.locate(unit).address)] if kind and not is_test_code(unit.path) else []


def _report_tests(
    inquiry: Inquiry, question: AssessImpact | FindTests, spread: _Impact, tests: list[UnitStep]
) -> CallReport:
    tests = order_tests(inquiry, tests, spread.origins, spread.distances)
    if not tests and spread.changes != []:
        inquiry.notes.append(f"Found no test that reaches it within depth {spread.depth}.")
    inquiry.edges.update(test.certainty for test in tests if test.depth)
    changes = [change.describe() for change in inquiry.cut(spread.changes or [], question.limit)]
    commands = _choose_commands(inquiry, spread, tests)
    path_filter = PathFilter(inquiry, question.path)
    listed = [test for test in tests if path_filter.allows(test.unit.path)]
    if len(listed) < len(tests):
        share = f"{len(listed):,} of {format_count(len(tests), 'test')}"
        inquiry.notes.append(f"The path {question.path} selects {share}. It does not narrow the command.")
    return inquiry.answer(
        CallReport,
        mode="tests",
        units=[inquiry.locate(unit) for unit in spread.units],
        changes=None if spread.changes is None else changes,
        since=spread.since,
        depth=question.depth,
        tests=[describe_step(inquiry, test) for test in _cut_tests(inquiry, listed, question.limit)],
        tests_total=len(listed),
        commands=commands.chosen,
        wider_commands=commands.wider,
        shorter_commands=commands.shorter,
    )


def _choose_commands(inquiry: Inquiry, spread: _Impact, tests: list[UnitStep]) -> _Commands:
    changed = {unit.path for unit in spread.origins} | {change.id.path for change in spread.changes or ()}
    entries = [*spread.entries, *spread.computed_requests]
    reasons = _list_suite_reasons(spread)
    needs_suite = bool(entries) and (not tests or (spread.is_web and _needs_suite(inquiry, spread, tests)))
    suite = build_suite_commands(inquiry, changed) if reasons or needs_suite else []
    units = [test.unit for test in tests]
    if suite and needs_suite:
        inquiry.notes.append(describe_entries("The command runs the whole suite", entries))
        return _Commands(build_suite_commands(inquiry, changed, units), [], [])
    if entries:
        inquiry.notes.append(describe_entries("Tests may be missing", reasons or entries))
    commands = build_commands(inquiry, units)
    wider = [command for command in suite if command not in commands]
    return _Commands(commands, wider, build_shorter_commands(inquiry, units, commands))


def _list_suite_reasons(spread: _Impact) -> list[OpenEntry]:
    """List the entry points through which any test may reach the change. The others deserve only a warning."""
    # If all requests and commands in tests were followed, a route or command without any is probably just untested.
    hidden_kinds = ["route"] if spread.computed_requests else []
    if not spread.is_web:
        hidden_kinds = ["route", "command", *AMBIENT_KINDS]
    return [
        entry for entry in spread.entries if not entry.is_guess and (entry.is_ambient or entry.kind in hidden_kinds)
    ]


def _needs_suite(inquiry: Inquiry, spread: _Impact, tests: Sequence[UnitStep]) -> bool:
    """Check whether the selected tests could well pass although one of the changed symbols is broken."""
    if inquiry.partial or any(entry.kind == _REMOVED for entry in spread.entries):
        return True
    if all(entry.kind == UNCALLED and not entry.is_ambient for entry in spread.entries):
        return all(test.relation == "file" for test in tests)
    test_units = {test.unit for test in tests}
    steps_from: dict[str, list[UnitStep]] = defaultdict(list)
    for step in spread.steps:
        steps_from[step.via].append(step)
    ambient_depth = min((entry.depth for entry in spread.entries if entry.is_ambient), default=sys.maxsize)
    open_routes = {entry.address for entry in spread.entries if entry.kind == "route"}
    origins = [unit for unit in spread.origins if unit.ordinal != MODULE_UNIT and not is_test_code(unit.path)]
    origins = [unit for unit in origins if inquiry.has_edges(unit.path)] + list(spread.templates)
    distances = _count_steps_to_tests(inquiry, spread.steps, test_units, open_routes)
    for address in (inquiry.locate(origin).address for origin in origins):
        is_direct = any(step.unit in test_units and step.certainty == "certain" for step in steps_from[address])
        if not is_direct and (address not in distances or ambient_depth < distances[address]):
            return True
    return False


def _count_steps_to_tests(
    inquiry: Inquiry, steps: Iterable[UnitStep], tests: set[UnitId], open_routes: set[str]
) -> dict[str, int]:
    """Count the steps from each address to its nearest test. The doubtful URLs of an open route do not count."""
    sources: dict[str, set[str]] = defaultdict(set)
    for step in steps:
        if step.via not in open_routes or step.certainty != "possible":
            sources[inquiry.locate(step.unit).address].add(step.via)
    distances = {inquiry.locate(test).address: 0 for test in tests}
    pending = list(distances)
    for address in pending:  # the list grows
        reached = sources[address].difference(distances)
        distances |= dict.fromkeys(reached, distances[address] + 1)
        pending += reached
    return distances


def _cut_tests(inquiry: Inquiry, tests: list[UnitStep], limit: int) -> list[UnitStep]:
    """Keep the first test of every file before any other, so that the limit hides as few files as possible."""
    first_tests = {test.unit.path: test.unit for test in reversed(tests)}
    ranked = sorted((test.unit for test in tests), key=lambda unit: unit != first_tests[unit.path])
    kept = set(inquiry.cut(ranked, limit))
    return [test for test in tests if test.unit in kept]


def _trace_impact(inquiry: Inquiry, question: AssessImpact | FindTests, depth: int) -> _Impact:
    name = question.name
    near_depth = question.depth
    if name is None:
        spread = _choose_changes(inquiry, question.since)
    else:
        units = find_code_units(inquiry, name)
        spread = _Impact(units, expand_containers(inquiry, units), None, [], [], [])
    users: _UserCache = inquiry.view.memo.pop(_CACHE_KEY, None) or _UserCache()
    walk = _BoundedWalk(inquiry, users, max(question.limit, ITEMS_DEFAULT) * _SEARCHED_FILES_PER_ITEM)
    for unit in inquiry.iterate_until_deadline(spread.origins):
        walk.steps_from[unit] = drop_unrelated_tests(inquiry, unit, walk.list_first_users(unit))
    first = [step for own in walk.steps_from.values() for step in own]
    seen = {step.site for step in first}
    for unit in spread.origins:
        if unit.ordinal == MODULE_UNIT:
            importers = list_incoming_steps(inquiry, unit, inquiry.ask(inquiry.resolver.importers, unit.path))
            first += [step for step in importers if step.site not in seen]
    start = spread.dangling + first
    follow = walk.list_users
    near_steps = steps = walk_steps(inquiry, start, follow, near_depth)
    if depth > near_depth and any(step.depth == near_depth for step in near_steps) and not inquiry.partial:
        steps = walk_steps(inquiry, start, follow, depth)
    if users.size <= _CACHED_STEPS_MAX:
        inquiry.view.memo[_CACHE_KEY] = users
    if skipped := walk.count_skipped():
        inquiry.notes.append(
            f"Tests and affected code may be missing: the users of {format_count(skipped, 'symbol')} were not "
            "followed. A higher limit searches more files."
        )
    is_cut = skipped > 0 or len({step.via for step in steps}) >= WALKED_UNITS_MAX
    mentioned = [] if steps else [unit for unit in spread.units or spread.origins if note_mentions(inquiry, unit)]
    broken = [step.unit for step in spread.dangling if not step.is_guess]
    distances = measure_distances([*spread.origins, *broken], walk.steps_from)
    entries = walk.list_entries(spread.origins, steps, distances)
    removed = [
        change for change in spread.changes or () if _was_run_by_framework(change) and walk.web.covers(change.id)
    ]
    entries += [OpenEntry(_REMOVED, change.describe().address) for change in removed]
    computed = [entry for entry in entries if entry.kind == COMPUTED_URL]
    reached = {inquiry.locate(step.unit).address for step in steps} if computed else set()
    templates = [unit for unit in spread.origins if unit.ordinal == MODULE_UNIT and walk.web.is_template(unit.path)]
    return spread._replace(
        steps=steps,
        near_steps=near_steps,
        depth=depth,
        is_incomplete=bool(mentioned) or is_cut,
        entries=[entry for entry in entries if entry.kind != COMPUTED_URL],
        computed_requests=[entry for entry in computed if entry.address not in reached],
        templates=templates,
        distances=distances,
        is_web=bool(removed or templates) or any(map(walk.web.covers, spread.origins)),
    )


def _was_run_by_framework(change: UnitChange) -> bool:
    """Check whether a removed symbol may have been a route or a hook, which leaves no dangling use behind."""
    is_hook = bool(change.unit.decorators or change.unit.parent) and not is_test_code(change.id.path)
    return change.kind == "removed" and is_hook


def _choose_changes(inquiry: Inquiry, since: str | None) -> _Impact:
    """List the changes since a revision. The default is the uncommitted changes, or else those of the whole branch."""
    tree = inquiry.view.tree
    if since:
        return _list_changes(inquiry, _resolve_base(inquiry, since))
    if tree.kind == "folder":
        raise Invalid(f"{tree.root} is not in git, so it has no uncommitted changes", "name a symbol or a file")
    note_count = len(inquiry.notes)
    uncommitted = _list_changes(inquiry, None)
    base = _find_branch_base(inquiry)
    git = inquiry.workspace.trees.git
    if base and not uncommitted.changes:
        del inquiry.notes[note_count:]
        return _list_changes(inquiry, base)
    if base:
        inquiry.notes.append(f"To include the branch's commits, set since to {base.revision}.")
    elif not uncommitted.changes and git and tree.head.commit and git.find_commit(f"{tree.head.commit}~1"):
        inquiry.notes.append("To include the last commit, set since to HEAD~1.")
    return uncommitted


def _list_changes(inquiry: Inquiry, base: BranchBase | None) -> _Impact:
    tree = inquiry.view.tree
    against = inquiry.workspace.trees.open_commit(base.commit) if base else None
    old_blobs = {file.path: file.old.blob if file.old else None for file in inquiry.workspace.changes(tree, against)}
    web = WebUsers(inquiry)
    templates = [path for path in old_blobs if not inquiry.has_edges(path) and web.is_template(path)]
    if others := [path for path in old_blobs if not inquiry.has_edges(path) and path not in templates]:
        inquiry.notes.append(f"Also changed, but not analyzed: {name_some(others)}.")
    inquiry.check_files(old_blobs)
    if absent := [
        path for path, blob in old_blobs.items() if blob and inquiry.has_edges(path) and _is_absent(inquiry, path, blob)
    ]:
        raise NotFound(f"the committed content of {name_some(absent)} is not on this machine", tree.fetch_hint)
    changes = [
        change
        for path in inquiry.iterate_until_deadline(filter(inquiry.has_edges, old_blobs))
        for change in list_effective_changes(inquiry, path, old_blobs[path])
    ]
    dangling = find_dangling_uses(inquiry, changes, old_blobs)
    changes += [_make_file_change(inquiry, path, old_blobs[path]) for path in templates]
    # A change outside the members of a class or file, such as a changed import, may affect any member.
    origins = expand_containers(inquiry, (change.id for change in changes if change.kind != "removed"))
    inquiry.check_users(origins)
    origins += [change.id for change in changes if change.kind == "removed" and not inquiry.has_edges(change.id.path)]
    return _Impact([], origins, changes, dangling, [], [], since=base.revision if base else None)


def _make_file_change(inquiry: Inquiry, path: str, old_blob: str | None) -> UnitChange:
    kind: ChangeKind = "body" if old_blob else "added"
    if path not in inquiry.view.files:
        kind = "removed"
    unit_id = make_file_unit_id(path)
    return UnitChange(unit_id, inquiry.get_unit(unit_id), kind)


def _is_absent(inquiry: Inquiry, path: str, blob: str) -> bool:
    """Check whether an earlier version can be neither found in the index nor read, so that its symbols look new."""
    tree = inquiry.view.tree
    with suppress(TooLarge):
        return inquiry.workspace.index_blob(tree, path, blob) is None and tree.read_blob(blob) is None
    return False


def list_further_users(inquiry: Inquiry, unit_id: UnitId) -> list[UnitStep]:
    """List a symbol's users, more cheaply than `list_direct_users`.

    Arguments are not traced. Uses other than calls are searched for only if the function has no callers.
    """
    unit = inquiry.get_unit(unit_id)
    edges = list(inquiry.ask(inquiry.resolver.callers, unit_id, level=0))
    if not edges or unit.kind not in CALLABLE_KINDS:
        edges += [edge for edge in inquiry.ask(inquiry.resolver.references, unit_id) if edge.kind != "import"]
    return list_incoming_steps(inquiry, unit_id, select_followed(inquiry, edges)) + _list_fixture_users(
        inquiry, unit_id
    )


def _list_fixture_users(inquiry: Inquiry, fixture_id: UnitId) -> list[UnitStep]:
    fixture = inquiry.get_unit(fixture_id)
    if not is_fixture(fixture):
        return []
    files = [fixture_id.path]
    if posixpath.basename(fixture_id.path) == "conftest.py":
        folder = paths.join(paths.parent(fixture_id.path), "")
        files = [path for path in inquiry.view.sources if path.startswith(folder) and path.endswith(".py")]
    via = inquiry.locate(fixture_id).address
    is_automatic = any(
        "autouse=True" in line for line in inquiry.read_lines(fixture_id.path)[fixture.line - 1 : fixture.name_line]
    )
    return [
        UnitStep(UnitId(path, ordinal), via, "certain", "fixture", path, [line])
        for path in inquiry.iterate_until_deadline(sorted(files))
        for ordinal, line, requested in _list_fixture_requests(inquiry, path)
        if is_automatic or fixture.name in requested
    ]


def _list_fixture_requests(inquiry: Inquiry, path: str) -> list[tuple[int, int, list[str]]]:
    """List the ordinal, line and parameter names of each test and fixture in a file."""
    requests: dict[str, list[tuple[int, int, list[str]]]] = inquiry.view.memo.setdefault("fixture requests", {})
    if path not in requests:
        requests[path] = [
            (ordinal, unit.name_line, [sys.intern(parameter.name) for parameter in unit.parameters])
            for ordinal, unit in enumerate(inquiry.view.units(path) if is_test_code(path) else ())
            if is_fixture(unit) or is_test_case(path, unit)
        ]
    return requests[path]


def _select_affected(inquiry: Inquiry, spread: _Impact, steps: Iterable[UnitStep]) -> list[UnitStep]:
    origins = set(spread.origins) - {step.unit for step in spread.dangling}
    return [
        step
        for step in _keep_most_certain(steps)
        if step.unit not in origins and not is_test_case(step.unit.path, inquiry.get_unit(step.unit))
    ]


def _select_tests(inquiry: Inquiry, spread: _Impact) -> list[UnitStep]:
    followed = {step.via for step in spread.steps}
    changed = [UnitStep(unit, "", "certain", "changed", unit.path, [], depth=0) for unit in spread.origins]
    tests = []
    ends = set()
    web = WebUsers(inquiry)
    for step in (*changed, *spread.steps):
        if inquiry.get_unit(step.unit).name.startswith("bench("):  # test runners do not run JavaScript's benchmarks
            continue
        if is_test_case(step.unit.path, inquiry.get_unit(step.unit)) or web.inherits_tests(step.unit):
            tests.append(step)
        elif inquiry.locate(step.unit).address in followed:
            continue
        elif is_test_file(step.unit.path):
            # This is setup or top-level code, which any test in the file may depend on.
            tests.append(step._replace(unit=make_file_unit_id(step.unit.path)))
        elif step.depth and step.certainty != "possible":
            ends.add(step.unit)
    if ends and not spread.is_web:
        inquiry.notes.append(
            f"The search stopped at {format_count(len(ends), 'symbol')} outside tests. Other tests may reach those "
            "through a framework, a URL or deeper calls."
        )
    test_paths = {test.unit.path for test in tests}
    if tests and spread.is_web and all(entry.depth for entry in spread.entries):
        return _keep_most_certain(tests)
    guesses = _guess_tests(inquiry, {unit.path for unit in spread.origins}, importers=not tests)
    return _keep_most_certain(tests + [guess for guess in guesses if guess.unit.path not in test_paths])


def _guess_tests(inquiry: Inquiry, files: Iterable[str], *, importers: bool) -> list[UnitStep]:
    """Find test files that are named after a file or import it. They may test it through a route or a command."""
    guesses = []
    for path in inquiry.iterate_until_deadline(sorted(files)):
        stem, suffix = posixpath.splitext(posixpath.basename(path))
        names = (f"test_{stem}", *(stem + ending for ending in ("_test", ".test", ".spec", "_spec", "Test", "Tests")))
        suffixes = [suffix.removesuffix("x"), suffix.removesuffix("x") + "x"] if is_script(path) else [suffix]
        shared = {
            test: len({*test.split("/")} & {*path.split("/")})
            for name in names
            for test_suffix in suffixes
            for test in inquiry.view.files_named(name + test_suffix)
        }
        tests = [test for test, folders in shared.items() if folders == max(shared.values())]
        if len(tests) > GUESSES_FOLLOWED_MAX:  # a name such as `index` says nothing
            tests = []
        if importers:
            tests += [edge.source.path for edge in inquiry.ask(inquiry.resolver.importers, path)]
        guesses += [
            UnitStep(make_file_unit_id(test), path, "possible", "file", test, [])
            for test in filter(is_test_file, tests)
        ]
    if guesses and importers:
        inquiry.notes.append("Found no test that calls it. These test files import its file or are named after it.")
    return guesses


def _keep_most_certain(steps: Iterable[UnitStep]) -> list[UnitStep]:
    """Keep the nearest step for each symbol. Keep a `possible` step only if the symbol has no other."""
    best: dict[UnitId, UnitStep] = {}
    for step in sorted(steps, key=lambda step: (step.certainty == "possible", step.depth, step.doubt)):
        best.setdefault(step.unit, step)
    return list(best.values())


def _assess_risk(
    inquiry: Inquiry, spread: _Impact, affected: Sequence[UnitStep], tests: Sequence[UnitStep]
) -> ChangeRisk:
    production = [step for step in affected if not is_test_code(step.unit.path)]
    sure = [step for step in production if step.certainty != "possible"]
    files = len({step.unit.path for step in sure})
    possible = len(production) - len(sure)
    extent = f"affects {format_count(len(sure), 'symbol')} in {format_count(files, 'file')}"
    extent_points = sum(len(sure) >= n for n in _AFFECTED_UNITS) + sum(files >= n for n in _AFFECTED_FILES)
    new_signatures = {change.describe().address for change in spread.changes or () if change.kind == "signature"}
    unadapted = len({step.unit for step in spread.steps if step.via in new_signatures} - set(spread.origins))
    dangling = sum(step.certainty != "possible" for step in spread.dangling)
    complexity = max((inquiry.get_unit(unit).complexity for unit in spread.origins), default=0)
    tested = sum(step.relation != "file" for step in tests)
    # Each finding has a condition, a number of risk points and a message.
    findings = [
        (dangling, _HIGH_RISK_POINTS, f"removed code is still used in {format_count(dangling, 'place')}"),
        (unadapted, 2, f"a signature changed, but {format_count(unadapted, 'caller')} did not"),
        (True, extent_points, extent),
        (possible, int(possible >= _AFFECTED_UNITS[0]), f"possibly {possible:,} more"),
        (complexity >= _COMPLEXITY, 1, f"complexity {complexity}"),
        (tested, 0, f"reached by {format_count(tested, 'test')}"),
        (not tested and spread.changes != [], int(bool(production)), "no test is known to reach it"),
        (
            inquiry.partial or bool(inquiry.unparsed) or spread.is_incomplete,
            1,
            "not all code could be followed",
        ),
    ]
    points = sum(weight for applies, weight, _ in findings if applies)
    level: RiskLevel = "high" if points >= _HIGH_RISK_POINTS else "medium" if points else "low"
    return ChangeRisk(level, [reason for applies, _, reason in findings if applies])


class BranchBase(NamedTuple):
    """A revision, and its merge base with the tree's commit."""

    revision: str
    commit: str


def _resolve_base(inquiry: Inquiry, revision: str) -> BranchBase:
    git = inquiry.workspace.trees.git
    head = inquiry.view.tree.head.commit
    if not (git and head):
        raise Invalid(f"cannot compare with {revision!r}: the tree has no commits", "name a symbol or a file instead")
    # Each worktree has its own HEAD and upstream. A tree without a folder has only a commit.
    tree = inquiry.view.tree
    if isinstance(tree, DiskTree) and tree.git_folders:
        git = Git(tree.root, tree.git_folders)
    commit = git.find_commit(_HEAD.sub(head, revision))
    if commit is None:
        hint = "set since to a branch, tag or commit of this repository"
        if _is_shallow(git):
            hint += "; for an older commit, first run `git fetch --unshallow`"
        raise NotFound(f"unknown revision {revision!r}", hint)
    base = git.find_merge_base(head, commit)
    if base is None:
        raise Invalid(
            f"cannot compare with {revision!r}: it shares no commit with this branch",
            "in a shallow clone, run `git fetch --unshallow`; otherwise choose another revision",
        )
    return BranchBase(revision, base)


def _find_branch_base(inquiry: Inquiry) -> BranchBase | None:
    """Find where the tree left its work session's target or the default branch. None if it has no commits of its own.

    The default branch itself is compared with its remote.
    """
    git = inquiry.workspace.trees.git
    tree = inquiry.view.tree
    head = tree.head.commit
    if not (git and head):
        return None
    session = session_rows.find_by_tree(inquiry.workspace.work_db, tree)
    local = session.target_branch if session else None
    local = local or checkouts.find_default_branch(git.folders.common, "")
    revisions = [local] if local and local != tree.head.branch else []
    if remote := checkouts.find_remote_default(git.folders.common):
        revisions.append(remote.removeprefix("refs/remotes/"))
    newest = None
    for revision in revisions:
        commit = git.find_commit(revision)
        base = commit and git.find_merge_base(head, commit)
        if base and (newest is None or git.find_merge_base(newest.commit, base) != base):
            newest = BranchBase(revision, base)
    if newest is None and revisions and _is_shallow(git):
        inquiry.notes.append("To include the branch's commits in this shallow clone, run `git fetch --unshallow`.")
    return newest if newest and newest.commit != head else None


def _is_shallow(git: Git) -> bool:
    return (git.folders.common / "shallow").exists()
