"""Pages for a symbol's callers, callees and impact, for file and folder dependencies, and for cycles."""

import posixpath
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import ClassVar

from starlette.responses import Response

from cortex.code.answers import questions
from cortex.code.answers.results import RelatedUnit, UnitLocation
from cortex.code.dashboard.visit import WorkspaceVisit, colour_source

_SOURCE_TOKENS = 8_000
_EDGES_MAX = 1_000
_IMPORTS_MAX = 20_000

_WIDTH = 1_060
_BOX_WIDTH_MAX = 280
_COLUMN_GAP = 40
_ROW_HEIGHT = 48
_NEIGHBOURS_MAX = 8
_ROWS_MAX = 12
_TEXT_MARGINS = 20
# The character widths of the monospaced fonts for a box's two lines, as set in the style sheet.
_LABEL_CHAR_WIDTH = 7.3
_DETAIL_CHAR_WIDTH = 6.4


async def show_unit(visit: WorkspaceVisit) -> Response:
    """Show the symbol that `name` refers to, with its overloads. If several symbols match, list them."""
    listing = await visit.run_job(questions.ShowCode(name=visit.read_text("name"), max_tokens=_SOURCE_TOKENS))
    if len({unit.address for unit in listing.units}) != 1:
        return visit.render("matches", listing=listing)
    unit = listing.units[-1]
    if not unit.qualified_name:
        return visit.redirect("file", path=unit.path)
    incoming = await visit.run_job(questions.FindCallers(name=unit.address, depth=2, limit=_EDGES_MAX))
    outgoing = await visit.run_job(questions.FindCallees(name=unit.address, depth=2, limit=_EDGES_MAX))
    picture = lay_out_picture(
        replace(_describe_unit(visit, unit, "centre"), link="#edges"),
        _build_branches(visit, incoming.callers or []),
        _build_branches(visit, outgoing.callees or []),
    )
    return visit.render(
        "unit",
        unit=unit,
        listing=listing,
        sources=[(one, colour_source(one.source or "", one.path)) for one in listing.units],
        incoming=incoming,
        outgoing=outgoing,
        impact=await visit.run_job(questions.AssessImpact(name=unit.address, limit=_EDGES_MAX)),
        picture=picture,
    )


async def show_dependencies(visit: WorkspaceVisit) -> Response:
    """Show the imports into and out of a file or folder. For the whole tree, rank its files by imports."""
    path = visit.read_text("path")
    report = await visit.run_job(questions.ListDependencies(path=f"./{path}", limit=_IMPORTS_MAX))
    imported = Counter(link.target for link in report.dependencies).most_common()
    importing = Counter(link.path for link in (report.dependents if path else report.dependencies)).most_common()
    picture = lay_out_picture(
        replace(_describe_path(visit, path), link="#edges", style="centre"),
        [_describe_path(visit, other) for other, _ in importing],
        [_describe_path(visit, other) for other, _ in imported],
    )
    return visit.render(
        "dependencies", path=path, report=report, imported=imported, importing=importing, picture=picture
    )


async def show_cycles(visit: WorkspaceVisit) -> Response:
    calls = visit.request.get_choice("of", "imports", "calls") == "calls"
    return visit.render("cycles", report=await visit.run_job(questions.FindCycles(calls=calls)))


def _build_branches(visit: WorkspaceVisit, units: Sequence[RelatedUnit]) -> list[PictureNode]:
    """Build nodes for the direct neighbours, each with its own neighbours. Overloads share one box."""
    near: dict[str, PictureNode] = {}
    beyond: dict[str, dict[str, PictureNode]] = {}
    for unit in units:
        column = near if unit.depth == 1 else beyond.setdefault(unit.via, {})
        column.setdefault(unit.address, _describe_unit(visit, unit, unit.certainty))
    return [replace(node, further=list(beyond.get(address, {}).values())) for address, node in near.items()]


def _describe_unit(visit: WorkspaceVisit, unit: UnitLocation, style: str) -> PictureNode:
    file = posixpath.basename(unit.path)
    link = visit.link("unit", name=unit.address)
    if not unit.qualified_name:
        return PictureNode(file, "top level", link, style)
    return PictureNode(unit.name, unit.qualified_name.removesuffix(unit.name).rstrip(".") or file, link, style)


def _describe_path(visit: WorkspaceVisit, path: str) -> PictureNode:
    folder, name = posixpath.split(path)
    return PictureNode(name, folder, visit.link("dependencies", path=path))


# Column layout of the graph around one node, with incoming edges on the left and outgoing edges on the right. Each side
# is drawn as a tree so that no lines cross. A node that is reachable in two ways appears twice.


@dataclass(frozen=True)
class PictureNode:
    """A box to draw. `style` is the CSS class of the box and its arrow. `further` holds its child nodes."""

    label: str
    detail: str
    link: str
    style: str = ""
    further: Sequence[PictureNode] = ()


@dataclass(frozen=True)
class PictureBox:
    """A positioned node: its top left corner, and its texts shortened to fit."""

    node: PictureNode
    x: float
    y: float
    label: str
    detail: str


@dataclass(frozen=True)
class GraphPicture:
    """Boxes, and arrows as pairs of an SVG path and a CSS class."""

    width: ClassVar[int] = _WIDTH
    box_height: ClassVar[int] = 40

    height: int
    box_width: int
    boxes: list[PictureBox] = field(default_factory=list)
    arrows: list[tuple[str, str]] = field(default_factory=list)


def lay_out_picture(centre: PictureNode, left: Sequence[PictureNode], right: Sequence[PictureNode]) -> GraphPicture:
    """Lay out the graph. Nodes that do not fit are replaced by an "N more" box that links to their parent."""
    left = _trim_side(left, centre)
    right = _trim_side(right, centre)
    columns = _count_columns(left) + 1 + _count_columns(right)
    step = min(_BOX_WIDTH_MAX + _COLUMN_GAP, (_WIDTH + _COLUMN_GAP) // columns)
    picture = GraphPicture(max(_count_rows(left), _count_rows(right)) * _ROW_HEIGHT, step - _COLUMN_GAP)
    x = (_WIDTH + _COLUMN_GAP - columns * step) / 2 + _count_columns(left) * step
    middle = _place_box(picture, centre, x, (picture.height - picture.box_height) / 2)
    _place_branches(picture, middle, left, -step)
    _place_branches(picture, middle, right, step)
    return picture


def _trim_side(nodes: Sequence[PictureNode], centre: PictureNode) -> list[PictureNode]:
    """Keep the first neighbours, and give each as many rows as fit."""
    nodes = _trim_nodes(nodes, _NEIGHBOURS_MAX, centre)
    choices = (
        [replace(node, further=_trim_nodes(node.further, rows, node)) for node in nodes]
        for rows in range(_NEIGHBOURS_MAX, 0, -1)
    )
    return next(side for side in choices if _count_rows(side) <= _ROWS_MAX)


def _trim_nodes(nodes: Sequence[PictureNode], limit: int, owner: PictureNode) -> Sequence[PictureNode]:
    if len(nodes) <= limit:
        return nodes
    return [*nodes[: limit - 1], PictureNode(f"{len(nodes) - limit + 1:,} more", "", owner.link, "more")]


def _count_rows(nodes: Sequence[PictureNode]) -> int:
    return sum(_count_rows(node.further) for node in nodes) or 1


def _count_columns(nodes: Sequence[PictureNode]) -> int:
    return max((1 + _count_columns(node.further) for node in nodes), default=0)


def _place_branches(picture: GraphPicture, parent: PictureBox, nodes: Sequence[PictureNode], step: int) -> None:
    top = parent.y - _count_rows(nodes) * _ROW_HEIGHT / 2
    for node in nodes:
        height = _count_rows(node.further) * _ROW_HEIGHT
        box = _place_box(picture, node, parent.x + step, top + height / 2)
        source, target = (parent, box) if step > 0 else (box, parent)
        picture.arrows.append((_draw_arrow(picture, source, target), node.style))
        _place_branches(picture, box, node.further, step)
        top += height


def _place_box(picture: GraphPicture, node: PictureNode, x: float, y: float) -> PictureBox:
    room = picture.box_width - _TEXT_MARGINS
    label = _shorten(node.label, int(room / _LABEL_CHAR_WIDTH))
    picture.boxes.append(PictureBox(node, x, y, label, _shorten(node.detail, int(room / _DETAIL_CHAR_WIDTH))))
    return picture.boxes[-1]


def _draw_arrow(picture: GraphPicture, source: PictureBox, target: PictureBox) -> str:
    start_x = source.x + picture.box_width
    bend_x = target.x - _COLUMN_GAP * 0.6
    start_y, end_y = (box.y + picture.box_height / 2 for box in (source, target))
    curve = f"C{bend_x:g} {start_y:g} {bend_x:g} {end_y:g} {target.x - _COLUMN_GAP * 0.2:g} {end_y:g}"
    return f"M{start_x:g} {start_y:g}{curve}H{target.x:g}"


def _shorten(text: str, chars: int) -> str:
    """Shorten text in the middle, because similar names often differ only at the end."""
    return text if len(text) <= chars else f"{text[: chars // 2]}…{text[-((chars - 1) // 2) :]}"
