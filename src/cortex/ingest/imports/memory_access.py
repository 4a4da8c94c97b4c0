"""The interface through which followed files are imported, into a local database or a server."""

import asyncio
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path

from msgspec import structs

from cortex.base.request_base import Run
from cortex.ingest import privacy
from cortex.ingest.imports.blaming import BlamingTarget
from cortex.ingest.imports.import_request import ImportFiles, ImportReport
from cortex.ingest.imports.import_screening import ScreenedTarget
from cortex.ingest.imports.import_sources import ImportTarget, import_sources
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.settings.document_naming import NamingContext

_EMPTY_EXPORT = "no user has any memories; `top_k` may exceed the limit of mem0's vector store, so try a smaller one"


@dataclass(frozen=True)
class MemoryAccess:
    """A memory, as its owner on this machine uses it. `local` is None if the memory is on a server."""

    settings: Settings
    call: Run
    local: Context | None = None


ImportAdapter = Callable[[ImportTarget, NamingContext], tuple[ImportTarget, NamingContext]]

# Set while a followed source is imported, to leave out its unchanged files and to keep its document names. The import
# is an ordinary request otherwise, so that it gets the same routing, limits and sync as any other.
IMPORT_ADAPTER: ContextVar[ImportAdapter | None] = ContextVar("import_adapter", default=None)


async def run_import(
    request: ImportFiles, target: ImportTarget, naming: NamingContext, names: Mapping[str, str]
) -> ImportReport:
    # Uploaded files have `names`. Their client has checked them where they are.
    named = [Path(path) for path in request.paths if not request.private and path not in names]
    if not (names or request.dry_run):
        target = BlamingTarget(target, naming.home)
    target = ScreenedTarget(target, request, await asyncio.to_thread(privacy.find_ignored, named, naming.home))
    if (adapt := IMPORT_ADAPTER.get()) is not None:
        target, naming = adapt(target, naming)
    report = await import_sources(request, target, naming, names)
    # An upload or a followed source's changes may be only a part of an export.
    return report if names or adapt else _fail_empty_export(request, report)


def _fail_empty_export(request: ImportFiles, report: ImportReport) -> ImportReport:
    """Fail if no user in mem0's export has a memory. Each user may have a file, so one empty file proves nothing."""
    is_export = request.user_prefix is not None or all(file.format == "mem0" for file in report.files)
    if report.parts or not report.files or not is_export:
        return report
    files = [structs.replace(file, error=file.error or _EMPTY_EXPORT) for file in report.files]
    return structs.replace(report, files=files, complete=False)
