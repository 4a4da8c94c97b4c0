"""Refuses to upload a file with text that was forgotten in the private database, which a server cannot recognize."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import apsw

from cortex.base import times
from cortex.db.connect import Tx, connect_reader
from cortex.db.sqlite_errors import translate
from cortex.errors import CortexError
from cortex.importers import readers
from cortex.importers.detect import detect
from cortex.importers.items import Item
from cortex.importers.sources.collect import SourceFile
from cortex.ingest.imports.import_request import FileImported, ImportFiles
from cortex.ledger.node_key import NodeKey
from cortex.memory import file_parts
from cortex.memory.forgotten_lines import ForgottenLines
from cortex.memory.model import RevisionContent
from cortex.ops import fields
from cortex.ops.facts.read import ListFacts
from cortex.settings import Settings

Ask = Callable[..., Awaitable[Any]]


async def refuse_files(
    ask: Ask, settings: Settings, request: ImportFiles, project: str, sources: Sequence[SourceFile]
) -> dict[str, FileImported]:
    """Return a report, by path, for each file that must not be uploaded."""
    refused = {}
    try:
        with closing(connect_reader(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            forgotten = await asyncio.to_thread(_read_hashes, tx, settings)
            for source in sources if forgotten else ():
                entries = _read_entries(source, request, project)
                if (where := await _find_forgotten(ask, tx, forgotten, entries)) is not None:
                    refused[source.path] = _report_refusal(source, where)
    except apsw.Error as error:
        raise translate(error, str(settings.private_db)) from error
    return refused


def _read_hashes(tx: Tx, settings: Settings) -> ForgottenLines:
    forgotten = ForgottenLines(file_parts.derive_secret(NodeKey(settings.node_key_path)) or b"", times.now())
    forgotten.read(tx, None)
    forgotten.drop_foreign()
    return forgotten


def _read_entries(source: SourceFile, request: ImportFiles, project: str) -> Iterator[tuple[str, RevisionContent]]:
    path = Path(source.path)
    options = request.read_options()
    with suppress(CortexError, OSError):  # the server stops at the same place, and reports why
        for item in readers.read(path, source.format or detect(path, options), name=source.name, options=options):
            if not isinstance(item, Item):
                continue
            for reading in filter(None, (item, item.previous)):
                with suppress(CortexError):  # the server skips this entry
                    own = request.project or item.project or project
                    yield (
                        item.where,
                        RevisionContent(id="", project=own, salt=b"", dated=False, **fields.as_stored(reading)),
                    )


async def _find_forgotten(
    ask: Ask, tx: Tx, forgotten: ForgottenLines, entries: Iterator[tuple[str, RevisionContent]]
) -> str | None:
    """Return the place of the first entry with a forgotten line that the server's fact for it does not have yet."""
    held = await asyncio.to_thread(
        lambda: [(where, new) for where, new in entries if forgotten.remove_from(tx, new) is not new]
    )
    for where, new in held:
        stored = (await ask(ListFacts(project=new.project, key=new.key))).facts if new.key else []
        if not any(one.content == new.content or forgotten.remove_from(tx, new, one.content) is new for one in stored):
            return where
    return None


def _report_refusal(source: SourceFile, where: str) -> FileImported:
    error = (
        f"cannot upload the file: {where} has text that you forgot in your private database; "
        "delete it from the file, or pass --restore-forgotten"
    )
    return FileImported(
        path=source.shown, format=source.format or "", stored=0, duplicates=0, skipped=0, skips=[], resumed_at=0,
        projects=[], error=error,
    )  # fmt: skip
