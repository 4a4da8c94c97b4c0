"""Refuses to upload a file with text that was removed on this machine, which a server cannot recognize."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Literal

import apsw

from cortex.base import times
from cortex.db.connect import Tx, connect_reader
from cortex.db.sqlite_errors import translate
from cortex.documents.entries import statements
from cortex.documents.entries.past import PastEntries
from cortex.documents.formats import readers
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports.import_request import FileImported, ImportFiles, report_unread
from cortex.documents.stored import file_parts
from cortex.errors import CortexError
from cortex.ledger.node_key import NodeKey
from cortex.memory.erasure.erasure import is_forgotten
from cortex.memory.erasure.forgotten_lines import ForgottenLines
from cortex.memory.model import RevisionContent
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.versions import histories
from cortex.ops import fields
from cortex.settings import Settings
from cortex.settings.uploads import ServerUploads, read_uploads

Ask = Callable[..., Awaitable[Any]]


async def refuse_files(
    ask: Ask, settings: Settings, request: ImportFiles, project: str, sources: Sequence[SourceFile]
) -> dict[str, FileImported]:
    """Return a report, by path, for each file that must not be uploaded."""
    uploads = read_uploads(settings).get(settings.place.name)
    databases = {settings.private_db: "private"}
    if uploads is not None and settings.db.exists():  # the project was local before it was connected
        databases[settings.db] = "local"
    refused = {}
    for path, name in databases.items():
        try:
            with closing(connect_reader(path, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
                removed = await asyncio.to_thread(_RemovedText, tx, settings, project, uploads)
                for source in sources if removed.exists else ():
                    if problem := await removed.find_in(ask, _read_entries(source, request, project)):
                        refused[source.path] = _report_refusal(source, f"{problem} in your {name} database")
        except apsw.Error as error:
            raise translate(error, str(path)) from error
    return refused


class _RemovedText:
    """The text that was forgotten in one database and, for a connected server, the entries that were retracted."""

    def __init__(self, tx: Tx, settings: Settings, project: str, uploads: ServerUploads | None) -> None:
        self._tx = tx
        self._now = times.now()
        self._forgotten = ForgottenLines(file_parts.derive_secret(NodeKey(settings.node_key_path)) or b"", self._now)
        self._forgotten.read(tx, None)
        links = uploads.links if uploads and self._forgotten else {}
        uploaded = [fact_id for fact_id, link in links.items() if link.server_id and is_forgotten(tx, fact_id)]
        self._forgotten.drop_foreign(set(histories.collect_ids(tx, uploaded)))
        self._past = PastEntries(project)
        self._dismissed = {old.part.identify() for old in self._past.list_dismissed(tx, self._now)} if uploads else ()
        self.exists = bool(self._forgotten or self._dismissed)

    async def find_in(self, ask: Ask, entries: Iterator[tuple[str, RevisionContent]]) -> str | None:
        """Describe the first entry with removed text that the server's facts for it do not have yet."""
        held = await asyncio.to_thread(lambda: [(where, new) for where, new in entries if self._find_removal(new, "")])
        for where, new in held:
            stored = (await ask(ListFacts(project=new.project, key=new.key))).facts if new.key else []
            if new.key and not stored:
                stored = (await ask(ListFacts(project=new.project, key=new.key, retracted=True))).facts
            if all(one.content != new.content and self._find_removal(new, one.content) for one in stored):
                return f"{where} has text that you {self._find_removal(new, '')}"
        return None

    def _find_removal(self, new: RevisionContent, known: str) -> Literal["forgot", "retracted"] | None:
        if self._forgotten.remove_from(self._tx, new, known) is not new:
            return "forgot"
        if not self._dismissed:
            return None
        part = statements.to_part(new)
        is_same = part.identify() in self._dismissed
        return "retracted" if is_same or self._past.find_dismissed(self._tx, part, self._now) else None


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


def _report_refusal(source: SourceFile, problem: str) -> FileImported:
    error = f"cannot upload the file: {problem}; delete it from the file, or import it with --restore-forgotten"
    return report_unread(source.shown, source.format or "", error=error)
