"""The interface through which followed files are imported, into a local database or a server."""

import asyncio
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from msgspec import structs

from cortex.base.request_base import Run
from cortex.documents import privacy
from cortex.documents.imports.blaming import BlamingTarget
from cortex.documents.imports.import_request import ImportFiles, ImportReport
from cortex.documents.imports.import_screening import PrivateImport, ScreenedTarget
from cortex.documents.imports.import_sources import ImportTarget, find_format, import_sources, sum_reports
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.settings.document_naming import NamingContext

# An application's data and a database are usually ignored, but are not personal.
_DATA_FORMATS = frozenset({"mem0", "openmemory", "cortex", "cortex4"})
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
    request: ImportFiles, target: ImportTarget, naming: NamingContext, names: Mapping[str, str], call: Run | None = None
) -> ImportReport:
    """Import the request's files. Personal ones go through `call`, which is None for an application's user."""
    if call is None or request.private or request.user_prefix is not None:
        return await _import_screened(request, target, naming, names, None)
    import_privately = partial(_import_privately, call)
    # Uploaded files have `names`, and followed ones an adapter. Git was asked about those before.
    is_checked = bool(names) or IMPORT_ADAPTER.get() is not None
    ignored = [] if is_checked else await asyncio.to_thread(list_ignored, request, naming.home)
    if not ignored:
        return await _import_screened(request, target, naming, names, import_privately)
    private = await import_privately(structs.replace(request, paths=ignored))
    files = [structs.replace(file, notices=[*file.notices, privacy.IGNORED_NOTICE]) for file in private.files]
    others = structs.replace(request, paths=[path for path in request.paths if path not in ignored])
    if not others.paths:
        return structs.replace(private, files=files)
    shared = await _import_screened(others, target, naming, names, import_privately)
    passed_over = [*shared.passed_over, *private.passed_over]
    return sum_reports(naming.project, [*shared.files, *files], passed_over, dry_run=request.dry_run)


def list_ignored(request: ImportFiles, home: Path) -> list[str]:
    """List the paths of a request that are private because git ignores them, or because they are personal."""
    if request.all_projects:  # such an export says itself which facts are private
        return []
    ignored = privacy.find_ignored([Path(path) for path in request.paths], home)
    personal = {
        path for path in ignored if find_format(path, request.format, request.read_options()) not in _DATA_FORMATS
    }
    return [path for path in request.paths if Path(path) in personal or privacy.is_personal(Path(path), home)]


async def _import_privately(call: Run, request: ImportFiles) -> ImportReport:
    token = IMPORT_ADAPTER.set(None)  # the outer import's adapter has already chosen these files
    try:
        return await call(structs.replace(request, private=True, published=None))
    finally:
        IMPORT_ADAPTER.reset(token)


async def _import_screened(
    request: ImportFiles,
    target: ImportTarget,
    naming: NamingContext,
    names: Mapping[str, str],
    import_privately: PrivateImport | None,
) -> ImportReport:
    if not (names or request.dry_run):
        target = BlamingTarget(target, naming.home)
    target = ScreenedTarget(target, request, import_privately)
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
