"""Keeps files with other projects' facts from a connection's server, which would receive every byte of them."""

from collections.abc import Sequence
from pathlib import Path

from msgspec import structs

from cortex.documents.formats import files, readers
from cortex.documents.formats.items import Item, ReadOptions, Skip
from cortex.documents.formats.notes import exported, markdown
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports.import_request import FileImported, ImportFiles, report_unread
from cortex.documents.imports.import_screening import choose_format
from cortex.errors import CortexError, Forbidden
from cortex.settings import Settings, holds_projects

_HINT = (
    "import it in a folder that is not connected; to share a part, import it here with `--all-projects` and "
    "a temporary `--db`, export this project from there, check that export, and import it"
)


def refuse_files(settings: Settings, request: ImportFiles, sources: Sequence[SourceFile]) -> dict[str, FileImported]:
    """Return a report, by path, for each file that must not be uploaded, or that could not be checked to its end."""
    # A table's project column counts even if it is imported as text, and so does a sheet that is not selected.
    options = structs.replace(request.read_options(), all_projects=True, sheets=())
    refused = {}
    for source in sources:
        try:
            _check_file(settings, source, options)
        except (CortexError, OSError) as error:
            refused[source.path] = report_unread(source.shown, source.format or "", error=str(error))
    return refused


def _check_file(settings: Settings, source: SourceFile, options: ReadOptions) -> None:
    path = Path(source.path)
    if files.is_missing(path):
        return  # only its name is sent, to end its facts
    form = choose_format(path, source.format, options)
    if form == "claude-mem" or files.read_head(path).startswith(files.SQLITE_MAGIC):
        raise Forbidden("cannot upload a database, which may hold other projects and deleted text", _HINT)
    for project in sorted(_list_projects(source, form, options)):
        if not holds_projects(settings, project):
            raise Forbidden(f"cannot upload the file: its project {project!r} is not on {settings.url}", _HINT)


def _list_projects(source: SourceFile, form: str, options: ReadOptions) -> set[str]:
    if form in markdown.FORMATS:
        return set()
    if form == exported.FORMAT:
        return {exported.parse_file(Path(source.path), options).header.project}
    projects = set()
    skip = None
    for entry in readers.read(Path(source.path), form, name=source.name, options=options):
        if isinstance(entry, Item) and entry.project:
            projects.add(entry.project)
        elif isinstance(entry, Skip):
            skip = skip or entry
    if projects and skip:
        raise Forbidden(f"cannot upload the file: the project of {skip.where} is unknown ({skip.reason})", _HINT)
    return projects
