"""Steps between named symbols, built from the resolver's edges, and graph walks over them."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import takewhile
from typing import NamedTuple, cast

from msgspec.structs import asdict

from cortex.base.quoting import abridge
from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.answers.results import OutsideName, RelatedUnit, Sureness, is_guess
from cortex.code.resolve.edges import CERTAINTIES, CodeEdge
from cortex.code.units import MODULE_UNIT, TYPE_KINDS, VARIABLE_KINDS, UnitId

WALKED_UNITS_MAX = 2_000
# A name such as `get` has hundreds of possible callers. Following them all would reach the whole tree.
GUESSES_FOLLOWED_MAX = 10
CODE_CHARS_MAX = 100
_GUESSES_NOTE = "Possible edges of very common names were not followed further."


class UnitStep(NamedTuple):
    """An edge between two symbols. `via` is the source and `unit` the target. `site` and `lines` locate it.

    `weaker` has the less certain edges between the same two symbols, which are on other lines.
    """

    unit: UnitId
    via: str
    certainty: Sureness
    relation: str
    site: str
    lines: list[int]
    depth: int = 1
    via_overload: str = ""
    weaker: tuple[UnitStep, ...] = ()

    @property
    def ends(self) -> tuple[UnitId, str, str]:
        return self.unit, self.via, self.via_overload

    @property
    def doubt(self) -> int:
        """The step's uncertainty: 0 if it is certain, and higher the less certain it is."""
        return CERTAINTIES.index(self.certainty)

    @property
    def is_guess(self) -> bool:
        """True if only a matching name connects the two symbols."""
        return is_guess(self.certainty, self.relation)


def list_incoming_steps(inquiry: Inquiry, origin: UnitId, edges: Iterable[CodeEdge]) -> list[UnitStep]:
    via = inquiry.locate(origin)
    return merge_edges(via.address, ((_find_source(inquiry, edge), edge) for edge in edges), via.overload)


def list_outgoing_steps(inquiry: Inquiry, origin: UnitId, edges: Iterable[CodeEdge]) -> list[UnitStep]:
    """List the steps from `origin` to the targets of the edges, except targets outside the tree."""
    via = inquiry.locate(origin)
    return merge_edges(via.address, ((edge.target, edge) for edge in edges if edge.target), via.overload)


def merge_edges(via: str, ends: Iterable[tuple[UnitId, CodeEdge]], via_overload: str = "") -> list[UnitStep]:
    """Merge the edges into one step per symbol, which has the lines of the most certain edges."""
    groups: dict[UnitId, list[CodeEdge]] = defaultdict(list)
    for unit, edge in ends:
        groups[unit].append(edge)
    steps = []
    for unit, edges in sorted(groups.items()):
        by_evidence: dict[tuple[int, bool], UnitStep] = {}
        seen_lines: set[int] = set()
        for edge in sorted(edges, key=lambda edge: (_rank_evidence(edge), edge.kind == "import", edge.line)):
            if edge.line not in seen_lines:
                seen_lines.add(edge.line)
                certainty = cast("Sureness", edge.certainty)
                step = UnitStep(unit, via, certainty, edge.kind, edge.source.path, [], via_overload=via_overload)
                by_evidence.setdefault(_rank_evidence(edge), step).lines.append(edge.line)
        best, *weaker = by_evidence.values()
        steps.append(best._replace(weaker=tuple(weaker)) if weaker else best)
    return steps


def split_by_certainty(steps: Iterable[UnitStep]) -> list[UnitStep]:
    """Give the less certain lines of each step a step of their own."""
    split = []
    for step in steps:
        # A walk may have lowered the step's certainty to that of its weaker lines.
        level = [weaker for weaker in step.weaker if step.depth > 1 and weaker.doubt <= step.doubt]
        lines = [line for part in (step, *level) for line in part.lines]
        split.append(step._replace(lines=lines, weaker=()) if step.weaker else step)
        split += [weaker._replace(depth=step.depth) for weaker in step.weaker if weaker not in level]
    return split


def list_calls_from(inquiry: Inquiry, origin: UnitId, *, whole: bool = False) -> list[CodeEdge]:
    """List the calls in a symbol and its lambdas. With `whole`, include calls in the members of a class or file."""
    unit = inquiry.get_unit(origin)
    if unit.kind in VARIABLE_KINDS:
        outer = list_calls_from(inquiry, UnitId(origin.path, unit.parent or MODULE_UNIT))
        return [edge for edge in outer if unit.line <= edge.line <= unit.end_line]
    sources = expand_containers(inquiry, [origin]) if whole else [origin]
    edges = [edge for source in sources for edge in inquiry.ask(inquiry.resolver.callees, source)]
    return [edge for edge in edges if edge.target is None or not _is_lambda_of(inquiry, edge.target, edge.source)]


def is_container(inquiry: Inquiry, unit: UnitId) -> bool:
    """Check whether a symbol is a type, file or namespace. A query about one also covers its members."""
    return inquiry.get_unit(unit).kind in (*TYPE_KINDS, "module", "namespace")


def expand_containers(inquiry: Inquiry, units: Iterable[UnitId]) -> list[UnitId]:
    """Return the symbols, plus the named members of any classes and files among them."""
    expanded: dict[UnitId, None] = {}
    for unit in units:
        members = inquiry.list_members(unit) if is_container(inquiry, unit) else []
        expanded |= dict.fromkeys([unit, *(member for member in members if not is_anonymous(inquiry.get_unit(member)))])
    return list(expanded)


def walk_steps(
    inquiry: Inquiry, first: list[UnitStep], follow: Callable[[UnitId], list[UnitStep]], depth: int
) -> list[UnitStep]:
    """Walk breadth-first from `first`. A step is only as certain as the least certain step on the way to it."""
    steps = {step.ends: step for step in first}
    doubts: dict[UnitId, int] = {}
    frontier = _drop_many_guesses(inquiry, first) if depth > 1 else []
    for level in range(2, depth + 1):
        reached: list[UnitStep] = []
        for origin in inquiry.iterate_until_deadline(sorted(frontier, key=lambda step: step.doubt)):
            if doubts.get(origin.unit, len(CERTAINTIES)) <= origin.doubt:
                continue
            if len(doubts) == WALKED_UNITS_MAX:
                inquiry.notes.append(f"Stopped at depth {level}, after following {WALKED_UNITS_MAX:,} symbols.")
                return list(steps.values())
            doubts[origin.unit] = origin.doubt
            for step in _drop_many_guesses(inquiry, follow(origin.unit)):
                weakest = step if step.doubt > origin.doubt else origin
                reached.append(step._replace(depth=level, certainty=weakest.certainty))
                if steps.setdefault(step.ends, reached[-1]).doubt > weakest.doubt:
                    steps[step.ends] = reached[-1]
        frontier = reached
    return list(steps.values())


def select_followed(inquiry: Inquiry, edges: Sequence[CodeEdge]) -> Sequence[CodeEdge]:
    """Drop edges based only on a matching name if a walk would skip them. This avoids building hundreds of steps."""
    reasoned = [edge for edge in edges if not is_guess(edge.certainty, edge.kind)]
    if len(edges) - len(reasoned) <= GUESSES_FOLLOWED_MAX:
        return edges
    inquiry.notes.append(_GUESSES_NOTE)
    return reasoned


def report_steps(inquiry: Inquiry, steps: Sequence[UnitStep], limit: int, *, code: bool = False) -> list[RelatedUnit]:
    inquiry.edges.update(step.certainty for step in steps)
    return [describe_step(inquiry, step, code=code) for step in inquiry.cut(sorted(steps, key=rank_step), limit)]


def describe_step(inquiry: Inquiry, step: UnitStep, *, code: bool = False) -> RelatedUnit:
    """Convert a step to a result item. With `code`, include the source text of its first line."""
    line = "".join(inquiry.read_lines(step.site)[step.lines[0] - 1 : step.lines[0]]) if code else ""
    return RelatedUnit(
        **asdict(inquiry.locate(step.unit)),
        certainty=step.certainty,
        relation=step.relation,
        via=step.via,
        via_overload=step.via_overload,
        depth=step.depth,
        at_lines=step.lines,
        code=abridge(line.strip(), CODE_CHARS_MAX),
    )


def report_outside(inquiry: Inquiry, via: str, edges: Iterable[CodeEdge]) -> list[OutsideName]:
    names = sorted({(edge.name, edge.certainty) for edge in edges if edge.target is None})
    inquiry.edges.update(certainty for _, certainty in names)
    return [OutsideName(name=name or "(computed)", via=via, resolved=sure == "outside") for name, sure in names]


def _rank_evidence(edge: CodeEdge) -> tuple[int, bool]:
    return CERTAINTIES.index(edge.certainty), is_guess(edge.certainty, edge.kind)


def rank_step(step: UnitStep) -> tuple[object, ...]:
    """Order steps by depth and certainty. Guesses come last, starting with those in the nearest files."""
    nearness = _count_shared_folders(step.unit.path, step.via) if step.is_guess else 0
    return step.depth, step.doubt, step.is_guess, -nearness, step.relation == "import", step.unit


def _count_shared_folders(path: str, address: str) -> int:
    """Count the leading parts that a path shares with an address. The same file counts as one more."""
    pairs = zip(path.split("/"), address.partition(":")[0].split("/"), strict=False)
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], pairs))


def _is_lambda_of(inquiry: Inquiry, unit: UnitId, outer: UnitId) -> bool:
    if unit.path != outer.path:
        return False
    return is_anonymous(inquiry.get_unit(unit)) and inquiry.get_unit(unit).parent == outer.ordinal


def _find_source(inquiry: Inquiry, edge: CodeEdge) -> UnitId:
    return edge.source if edge.kind in ("import", "inherit", "override") else inquiry.find_owner(edge.source, edge.line)


def _drop_many_guesses(inquiry: Inquiry, steps: list[UnitStep]) -> list[UnitStep]:
    guesses = Counter(step.via for step in steps if step.is_guess)
    followed = [step for step in steps if not step.is_guess or guesses[step.via] <= GUESSES_FOLLOWED_MAX]
    if len(followed) < len(steps):
        inquiry.notes.append(_GUESSES_NOTE)
    return followed
