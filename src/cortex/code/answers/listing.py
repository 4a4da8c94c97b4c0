"""Definitions, outlines, and source within a token budget."""

from collections.abc import Iterator, Sequence
from itertools import islice

from msgspec.structs import asdict, replace

from cortex.base.quoting import abridge
from cortex.code.answers.budget import fit_listing
from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.answers.lookup import find_units
from cortex.code.answers.questions import ListUnits, OutlineCode, ShowCode
from cortex.code.answers.results import UnitDetails, UnitListing
from cortex.code.units import MODULE_UNIT, UnitId
from cortex.code.workspaces.session_guards import guard_read
from cortex.errors import Invalid

# The minimum number of tokens in a symbol's heading.
_HEADING_TOKENS_MIN = 4
_SUMMARY_CHARS_MAX = 200


def show_code(inquiry: Inquiry, question: ShowCode) -> UnitListing:
    """Show every matching symbol. The token budget covers their headings first. Their text shares the rest equally."""
    units = find_units(inquiry, question.name)
    inquiry.check_files(unit.path for unit in units)
    guard_read(inquiry.workspace, inquiry.view.tree, sorted({unit.path for unit in units}))
    first_line = question.from_line or 1
    units_max = question.max_tokens // _HEADING_TOKENS_MIN
    units = [unit for unit in units if inquiry.get_unit(unit).end_line >= first_line]
    if not units:
        raise Invalid(f"{question.name} ends before line {first_line}", "lines count from the top of the file")
    if question.mode == "outline":
        details = _outline_units(inquiry, units, units_max, first_line)
    else:
        details = [_describe_unit(inquiry, unit) for unit in inquiry.cut(units, units_max)]
    if question.mode == "source":
        details = [_add_source(inquiry, unit, first_line) for unit in details]
    return fit_listing(
        inquiry.answer(UnitListing, mode=question.mode, units=details, max_tokens=question.max_tokens),
        question.max_tokens,
    )


def outline_code(inquiry: Inquiry, question: OutlineCode) -> UnitListing:
    """Outline files or classes. For a folder, skip data and documentation files unless it has nothing else."""
    units = find_units(inquiry, question.name)
    inquiry.check_files(unit.path for unit in units)
    return inquiry.answer(UnitListing, mode="outline", units=_outline_units(inquiry, units, question.limit))


def list_units(inquiry: Inquiry, question: ListUnits) -> UnitListing:
    return outline_code(inquiry, OutlineCode(name=question.path, limit=question.limit))


def _outline_units(inquiry: Inquiry, roots: Sequence[UnitId], limit: int, first_line: int = 1) -> list[UnitDetails]:
    roots = [root for root in roots if inquiry.has_edges(root.path)] or roots
    members = (member for root in inquiry.iterate_until_deadline(roots) for member in _walk_members(inquiry, root))
    wanted = ((unit, depth) for unit, depth in members if inquiry.get_unit(unit).line >= first_line)
    details = [_describe_unit(inquiry, unit, depth) for unit, depth in islice(wanted, limit)]
    inquiry.omitted += sum(1 for _ in wanted)
    return [replace(unit, docstring=abridge(unit.docstring.partition("\n")[0], _SUMMARY_CHARS_MAX)) for unit in details]


def _walk_members(inquiry: Inquiry, root: UnitId) -> Iterator[tuple[UnitId, int]]:
    inner_depths: dict[UnitId, int] = {}
    for member in inquiry.list_members(root):
        unit = inquiry.get_unit(member)
        depth = inner_depths.get(UnitId(member.path, unit.parent or MODULE_UNIT), int(member != root))
        is_listed = member.ordinal != MODULE_UNIT and not is_anonymous(unit)
        inner_depths[member] = depth + is_listed
        if is_listed:
            yield member, depth


def _describe_unit(inquiry: Inquiry, unit_id: UnitId, depth: int = 0) -> UnitDetails:
    unit = inquiry.get_unit(unit_id)
    return UnitDetails(
        **asdict(inquiry.locate(unit_id)),
        signature=unit.signature,
        parameters=[parameter.name for parameter in unit.parameters],
        return_type=unit.return_type,
        docstring=unit.docstring,
        decorators=list(unit.decorators),
        complexity=unit.complexity,
        lines=unit.end_line - unit.line + 1,
        depth=depth,
    )


def _add_source(inquiry: Inquiry, unit: UnitDetails, first_line: int) -> UnitDetails:
    first_line = max(first_line, unit.line)
    lines = inquiry.read_lines(unit.path)[first_line - 1 : unit.end_line]
    return replace(unit, source="\n".join(lines), source_line=first_line) if lines else unit
