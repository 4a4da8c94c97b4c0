"""Exports that join the shared and the private database."""

import asyncio
import itertools
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import cast

from msgspec import structs

from cortex.base.request_base import Run
from cortex.base.system import files
from cortex.errors import Invalid
from cortex.memory.gate import gated
from cortex.memory.ops.export.export import ExportFacts, ExportReport, build_filters, count_retracted, export_facts
from cortex.memory.ops.private.files import BothFiles
from cortex.ops.context import Context

type Parts = tuple[Path, Path]
type PageJoiner = Callable[[Parts, Path], None]
type LineJoiner = Callable[[ExportFacts, Parts, Callable[[bytes], object]], None]


async def export(both: BothFiles, request: ExportFacts) -> ExportReport:
    """Export facts. By default, only an export of all projects includes both databases.

    An export of one shared project or of a prefix is often meant for other people, so it omits private facts.
    """
    if request.project_prefix is None and both.is_only_private(request):
        if request.include_private is False:
            raise Invalid("cannot leave out private facts: the project `user` is private", "omit --no-include-private")
        return await both.private(request)
    includes_private = request.includes_private()
    if both.is_remote:  # a server has none of these private facts
        request = structs.replace(request, include_private=None)
    if not includes_private:
        omitted = await _count_private(both, request)
        return structs.replace(await both.shared(request), omitted_private=omitted)
    shared, _ = await export_joined(both.ctx, request, (both.shared, both.private), _label_pages, _label_lines)
    return shared


async def export_joined(
    ctx: Context, request: ExportFacts, runs: tuple[Run, Run], join_pages: PageJoiner, join_lines: LineJoiner
) -> list[ExportReport]:
    """Export from two places, and join the parts. Return each place's report, with the totals and the joined path."""
    if request.output is None and ctx.emit is None:
        raise Invalid("the export has no destination", "pass `output`")
    request = structs.replace(request, format=request.choose_format())
    with tempfile.TemporaryDirectory(prefix=".export-", dir=ctx.settings.db.parent) as folder:
        parts = Path(folder, "first"), Path(folder, "second")
        reports = [await run(structs.replace(request, output=str(part))) for run, part in zip(runs, parts, strict=True)]
        path = await asyncio.to_thread(_write_joined, ctx, request, parts, join_pages, join_lines)
    facts = sum(report.facts for report in reports)
    retracted = sum(report.omitted_retracted for report in reports)
    return [structs.replace(report, facts=facts, path=path, omitted_retracted=retracted) for report in reports]


async def export_private(private: Context, request: ExportFacts) -> ExportReport:
    """Export only the private facts. They are labelled as in a complete export, so an import keeps them private."""
    file_format = request.choose_format()
    with tempfile.TemporaryDirectory(prefix=".export-", dir=private.settings.db.parent) as folder:
        parts = Path(folder, "shared"), Path(folder, "private")
        own = structs.replace(request, output=str(parts[1]), format=file_format)
        report = cast("ExportReport", await export_facts.run(private, own))
        await asyncio.to_thread(_write_empty_part, file_format, parts)
        path = await asyncio.to_thread(_write_joined, private, request, parts, _label_pages, _label_lines)
        return structs.replace(report, path=path)


def _write_empty_part(file_format: str, parts: Parts) -> None:
    if file_format == "markdown":
        parts[0].mkdir()
        return
    with parts[1].open("rb") as private:
        parts[0].write_bytes(private.readline() if file_format == "csv" else b"")


async def _count_private(both: BothFiles, request: ExportFacts) -> int:
    filters = await build_filters(both.ctx, request)
    count = await both.ctx.database.read(lambda tx: gated.count(tx, filters))
    if request.history:
        count += await both.ctx.database.read(lambda tx: count_retracted(tx, filters))
    return count


def _label_lines(request: ExportFacts, parts: Parts, write: Callable[[bytes], object]) -> None:
    from cortex.memory.ops.export import private_labels  # imported late: it loads the importers

    write(b"")  # Start the stream even if there are no facts.
    with parts[0].open("rb") as lines:
        if request.choose_format() == "csv":
            private = private_labels.label_csv_rows(parts[1])
        else:
            private = private_labels.label_json_lines(parts[1])
        for line in itertools.chain(lines, private):
            write(line)


def _label_pages(parts: Parts, folder: Path) -> None:
    from cortex.memory.ops.export import private_labels  # imported late: it loads the importers

    for page in parts[0].iterdir():
        shutil.copy(page, folder)
    for page in parts[1].iterdir():
        files.write_atomically(folder / f"{page.stem}.private.md", private_labels.label_page(page.read_bytes()))


def _write_joined(
    ctx: Context, request: ExportFacts, parts: Parts, join_pages: PageJoiner, join_lines: LineJoiner
) -> str | None:
    if request.output is None:
        assert ctx.emit is not None, "the caller has checked the destination"
        join_lines(request, parts, ctx.emit)
        return None
    target = Path(request.output)
    if request.format == "markdown":
        with files.create_folder(target) as folder:
            join_pages(parts, folder)
    else:
        with files.create_file(target) as file:
            join_lines(request, parts, file.write)
    return str(target.absolute())
