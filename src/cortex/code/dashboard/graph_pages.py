"""Pages for a symbol's callers, callees and impact, for file and folder dependencies, and for cycles."""

import posixpath
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from starlette.responses import Response

from cortex.code.answers import questions
from cortex.code.answers.results import RelatedUnit, UnitLocation
from cortex.code.dashboard.colouring import colour_source
from cortex.code.dashboard.picture import PictureNode, lay_out_picture
from cortex.code.dashboard.visit import WorkspaceVisit

_SOURCE_TOKENS = 8_000
_EDGES_MAX = 1_000
_IMPORTS_MAX = 20_000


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
