"""Column layout of the graph around one node, with incoming edges on the left and outgoing edges on the right.

Each side is drawn as a tree so that no lines cross. A node that is reachable in two ways appears twice.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import ClassVar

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
