"""Hands one project's facts and followed files over to a server. Every step can be repeated."""

from collections.abc import Mapping, Sequence
from functools import partial

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.base.batches import split_batches
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.client.client import Client
from cortex.client.connecting import checks, handover, sorting
from cortex.client.connecting.sorting import FactSorter, ServerIndex, ServerRevision, SortedFacts
from cortex.db.connect import Tx
from cortex.documents.following.refresh import refresh_sources
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import check, sources
from cortex.errors import Conflict, Forbidden, Invalid, NotFound, TooLarge, Unavailable
from cortex.memory.gate.audience import PREFERENCE
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.pin import PinFact
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ForgetFact, StoreFacts
from cortex.memory.ops.private import moving
from cortex.memory.ops.sources import open_sources
from cortex.memory.state_records import ASSESSMENTS, PROTECTED_REVISIONS, USER_REPEATS, Assessment, UserRepeat
from cortex.ops.client import responses
from cortex.ops.context import Context
from cortex.sessions.learned.protection import find_protection
from cortex.sessions.learned.reading import RecordReader
from cortex.settings.uploads import ServerUploads, UploadLink, write_uploads

UPLOAD_BATCH_FACTS = 500

_HASHES = (
    "SELECT h.mark, h.fact_id FROM forgotten_part AS h JOIN fact AS f ON f.id = h.fact_id"
    " WHERE f.erased_at IS NOT NULL AND f.project_id = (SELECT id FROM project WHERE name = ?)"
)

# A local fact, and the server's current revision with the same text.
Copies = Sequence[tuple[Fact, ServerRevision]]
_Records = tuple[dict[str, Assessment], dict[tuple[str, str], UserRepeat], dict[str, int]]


class ConnectedFact(Result, frozen=True, kw_only=True, omit_defaults=True):
    """A local fact in the report of `connect`. A private one has the `reason` why it is not uploaded."""

    id: str
    content: str
    recorded_at: str
    reason: str | None = None


class ProjectReport(Result, frozen=True, kw_only=True):
    """The fate of a project's current facts. `known` counts those that the server has, or had, without this upload."""

    project: str
    uploaded: list[ConnectedFact] = []
    files: list[str] = []
    known: int = 0
    private: list[ConnectedFact] = []
    notes: list[str] = []
    problems: list[str] = []


class ProjectUpload:
    """The upload of the client's project. `ctx` is the local database, with which nothing is routed to a server."""

    def __init__(self, ctx: Context, client: Client, record: dict[str, ServerUploads]) -> None:
        self._ctx = ctx
        self._client = client
        self._record = record
        self._server = record.setdefault(client.settings.place.name, ServerUploads())
        self._index = ServerIndex((), "")
        self._handovers: list[handover.SourceHandover] = []
        self._approved: Mapping[str, str] | None = None
        self._refused: dict[str, str] = {}
        self._is_known: dict[str, bool] = {}
        self._uploaded: dict[str, Fact] = {}
        self._private: list[tuple[Fact, str]] = []
        self._problems: list[str] = []
        self._is_contributor = False
        self._may_publish = True

    async def preview(self, *, uploads: bool) -> ProjectReport:
        await self._prepare(None, uploads=uploads)
        facts = await self._sort(awaits_files=True)
        self._uploaded = {fact.id: fact for fact in facts.uploads}
        self._private = facts.private
        return self._report(facts, self._list_awaited())

    async def begin(self, approved: Mapping[str, str] | None, *, uploads: bool) -> None:
        """Do all the work that hides nothing. The project is still local meanwhile."""
        # The fact of a team file that has changed since it was last read would stay, as a private fact.
        due = check.list_changed_sources(self._ctx.settings, [self._client.project])
        access = MemoryAccess(self._ctx.settings, self._ctx.call, self._ctx)
        await refresh_sources(access, [source for source in due if source.kind == "team"])
        await self._prepare(approved, uploads=uploads)
        await self._copy_forgotten_hashes()
        await self._place_facts(awaits_files=True)
        await self._import_files()
        await self._place_facts()

    async def finish(self) -> ProjectReport:
        """Stop following locally, and place the facts that other processes stored until the project was bound."""
        for each in self._handovers:
            await handover.remove_source(self._ctx.settings, each.local)
        facts = await self._place_facts()
        pairs = [(fact, self._index.current.get(link.server_id)) for fact, link in facts.copies]
        same = [(fact, upload) for fact, upload in pairs if upload and upload.content == fact.content]
        await _copy_records(self._ctx, same)
        private = {sorting.find_document(fact) for fact, _ in self._private} - self._index.documents
        return self._report(facts, [name for name in self._list_awaited() if name not in private])

    async def _prepare(self, approved: Mapping[str, str] | None, *, uploads: bool) -> None:
        rights = await checks.read_rights(self._client, self._client.project)
        uploads = uploads and not rights.is_read_only
        self._approved = approved if uploads else {}
        self._is_contributor = rights.is_contributor
        self._may_publish = rights.may_publish
        self._handovers = await self._ctx.database.read(
            partial(handover.plan_handovers, settings=self._ctx.settings, project=self._client.project, uploads=uploads)
        )
        await self._read_server()

    async def _read_server(self) -> None:
        """Fetch the project with its history. Asking about each text would send those that are to stay here."""
        lines = bytearray()
        await self._client.send_request(ExportFacts(project=self._client.project, history=True), emit=lines.extend)
        self._index = ServerIndex(responses.decode_lines(lines, ServerRevision), self._ctx.now())

    async def _sort(self, *, awaits_files: bool) -> SortedFacts:
        sorter = FactSorter(
            project=self._client.project,
            server=self._index,
            links=await self._read_links(),
            awaited=set(self._list_awaited()) if awaits_files else (),
            approved=self._approved,
            refused=self._refused,
            now=self._ctx.now(),
        )
        return await self._ctx.database.read(sorter.sort_facts)

    async def _read_links(self) -> dict[str, UploadLink]:
        """Return the links that hold for this server. It may have had another URL, or have lost facts in a restore."""
        ids = await self._ctx.database.read(partial(sorting.list_fact_ids, project=self._client.project))
        links = {}
        for server in self._record.values():
            if server is not self._server and not await self._was_this_server(server, ids):
                continue
            for fact_id in server.links.keys() & ids:
                link = server.links[fact_id]
                if link.server_id is not None and await self._is_on_server(link.server_id):
                    links[fact_id] = link
                elif link.state == "sending" and server is self._server:
                    links.setdefault(fact_id, link)
        return links

    async def _was_this_server(self, server: ServerUploads, fact_ids: Sequence[str]) -> bool:
        """Check whether another URL led to this server, without a request for each of a project's uploads."""
        uploads = [link.server_id for link in map(server.links.get, fact_ids) if link and link.server_id]
        return bool(uploads) and (not self._index.ids.isdisjoint(uploads) or await self._is_on_server(uploads[0]))

    async def _is_on_server(self, server_id: str) -> bool:
        """Check whether the server has a fact, or has forgotten it."""
        if server_id in self._index.ids:
            return True
        if server_id not in self._is_known:
            self._is_known[server_id] = True
            try:
                await self._client.send_request(ShowFact(id=server_id))
            except NotFound as error:
                self._is_known[server_id] = error.reason == "forgotten"
        return self._is_known[server_id]

    async def _place_facts(self, *, awaits_files: bool = False) -> SortedFacts:
        facts = await self._sort(awaits_files=awaits_files)
        if facts.uploads:
            await self._upload(facts.uploads)
            facts = await self._sort(awaits_files=awaits_files)
        for fact, link in facts.copies:
            await self._link(fact, link)
        self._save()
        await moving.move_facts(self._ctx, [fact.id for fact, _ in facts.private])
        self._private += facts.private
        return facts

    async def _upload(self, facts: Sequence[Fact]) -> None:
        # Of several facts with one text, the others become copies of the one that is sent.
        distinct = list({(sorting.normalize(fact.content), fact.key): fact for fact in facts}.values())
        created: dict[str, Fact] = {}
        sent = 0
        for batch in split_batches(
            distinct, _measure_upload, items_max=UPLOAD_BATCH_FACTS, bytes_max=limits.UPLOAD_BATCH_BYTES
        ):
            self._server.links.update({fact.id: UploadLink("sending", fact.recorded_at) for fact in batch})
            self._save()
            created |= await self._send(batch)
            sent += len(batch)
            self._ctx.progress(sent, len(distinct), "uploading")
        self._save()
        await self._read_server()
        # A colleague may have stored the same text or key since it was looked up. The first one stays.
        late = {server_id: fact for server_id, fact in created.items() if self._index.has_rival(fact, created)}
        for server_id, fact in late.items():
            del self._server.links[fact.id]
            del self._uploaded[fact.id]
            self._save()
            await self._client.send_request(ForgetFact(id=server_id))
        if late:
            await self._read_server()

    async def _send(self, batch: Sequence[Fact]) -> dict[str, Fact]:
        """Store facts, and return the new ones by the server's ids. One refused fact fails a batch, so it is split."""
        try:
            result = await self._client.send_request(StoreFacts(facts=list(map(sorting.build_upload, batch))))
        except (Invalid, TooLarge) as error:
            if half := len(batch) // 2:
                return await self._send(batch[:half]) | await self._send(batch[half:])
            del self._server.links[batch[0].id]
            self._refused[batch[0].id] = "the server refused it"
            self._problems.append(f"the server refused fact {shorten_id(batch[0].id)}: {error.message}")
            return {}
        created = {}
        for fact, stored in zip(batch, result.facts, strict=True):
            await self._link(fact, UploadLink("same", fact.recorded_at, stored.id))
            if not stored.duplicate:
                created[stored.id] = fact
                self._uploaded[fact.id] = fact
        return created

    async def _link(self, fact: Fact, link: UploadLink) -> None:
        """Record a copy. Its pin goes only to a fact that this machine sent, so a joiner changes none of the team's."""
        before = self._server.links.get(fact.id)
        needs_pin = fact.pinned and (fact.type == PREFERENCE or not self._is_contributor)  # a preference asks for one
        if needs_pin and link.server_id is not None and before is not None and before.state == "sending":
            try:
                await self._client.send_request(PinFact(id=link.server_id))
            except (Forbidden, Conflict) as error:
                self._problems.append(f"fact {shorten_id(link.server_id)} is not pinned: {error.message}")
        self._server.links[fact.id] = link

    async def _import_files(self) -> None:
        if not self._handovers:
            return
        remote = self._client.settings
        awaited = (await self._sort(awaits_files=True)).awaited
        self._server.links.update({fact.id: UploadLink("sending", fact.recorded_at) for fact in awaited})
        self._server.sources.update({handover.name_source(each.local): each.handed for each in self._handovers})
        self._save()
        for each in self._handovers:
            source = handover.continue_source(self._ctx.settings, remote, each)
            if source is None or not each.awaited:
                continue
            if await refresh_sources(MemoryAccess(remote, self._client.call), [source]):
                raise Unavailable(f"cannot finish importing {source.path}", "run `cortex connect` again")
            self._problems += _group_problems(sources.read_state(remote, source).problems)
        await self._read_server()
        for each in self._handovers:
            handover.record_private_documents(remote, each, self._index.documents)
        for fact in awaited:
            if self._index.find_text(fact, is_current=False) is None:
                del self._server.links[fact.id]

    async def _copy_forgotten_hashes(self) -> None:
        """Keep forgotten lines out of the project's private imports, which will no longer read the local database."""
        rows = await self._ctx.database.read(lambda tx: tx.execute(_HASHES, (self._client.project,)).fetchall())
        private = await self._ctx.private.open()
        await private.database.write(
            lambda tx: tx.executemany("INSERT OR IGNORE INTO forgotten_part VALUES (?, ?)", rows).fetchall()
        )

    def _save(self) -> None:
        write_uploads(self._ctx.settings, self._record)

    def _list_awaited(self) -> list[str]:
        if not self._may_publish:
            return []
        return [name for each in self._handovers for name in each.awaited]

    def _report(self, facts: SortedFacts, files: list[str]) -> ProjectReport:
        notes = []
        if self._is_contributor and self._uploaded:
            notes.append("the project is reviewed, so uploads are proposals, without their pins")
            notes.append("if a maintainer discards one, your own copy stays hidden too, until you disconnect")
        if drafts := {str(sorting.find_document(fact)) for fact, link in facts.copies if link.state == "file"}:
            notes.append(f"the team's version takes the place of yours for {', '.join(sorted(drafts))}")
        for each in self._handovers:
            if each.continued is None:
                notes.append("the team files are no longer followed; `cortex share --follow` uploads all of them")
            if each.handed.withheld:
                notes.append(f"not followed while the project is connected: {', '.join(each.handed.withheld)}")
        stored = [fact for fact, _ in facts.copies if sorting.find_document(fact) is None]
        return ProjectReport(
            project=self._client.project,
            uploaded=[_describe(fact, None) for fact in self._uploaded.values()],
            files=files,
            known=sum(fact.id not in self._uploaded for fact in stored),
            private=[_describe(fact, reason) for fact, reason in self._private if reason != sorting.NOT_CURRENT],
            notes=notes,
            problems=self._problems,
        )


def _measure_upload(fact: Fact) -> int:
    """Return an upper bound, since the upload has only some of the fact's fields."""
    return len(msgspec.json.encode(fact))


def _group_problems(problems: Mapping[str, str]) -> list[str]:
    """Give each reason once, because a problem with the clone affects all of its files."""
    lines = []
    for reason in dict.fromkeys(problems.values()):
        first, *others = (path for path in problems if problems[path] == reason)
        files = f"{first} and {format_count(len(others), 'other file')}" if others else first
        lines.append(f"{files}: {reason}")
    return lines


def _describe(fact: Fact, reason: str | None) -> ConnectedFact:
    return ConnectedFact(id=fact.id, content=fact.content, recorded_at=fact.recorded_at, reason=reason)


# Copies the records of `cortex learn` to uploaded facts, which have new ids. The local copies keep theirs.


async def _copy_records(ctx: Context, copies: Copies) -> None:
    sources = await open_sources(ctx)
    assessments, repeats, protected = await sources.read(
        build_system_filters(None), partial(_translate_records, copies)
    )

    def write(tx: Tx) -> None:
        ASSESSMENTS.write_all(tx, assessments)
        USER_REPEATS.write_all(tx, repeats)
        PROTECTED_REVISIONS.write_all(tx, protected)

    await sources.contexts[-1].database.write(write)


def _translate_records(copies: Copies, files: list[FactSource], now: str) -> _Records:
    private = files[-1].tx
    reader = RecordReader(files, TimeView(now), {})
    uploads = {fact.id: upload for fact, upload in copies}
    assessments = {}
    for fact, active in reader.list_assessed():
        record = active.record
        if active.other is not None and active.other.id in uploads:
            record = structs.replace(record, other=uploads[active.other.id].id)
        if upload := uploads.get(fact.id):
            copy = structs.replace(record, recorded_at=upload.recorded_at)
            assessments[upload.id] = ASSESSMENTS.read(private, upload.id) or copy
        elif record != active.record:
            assessments[fact.id] = record
    repeats = {}
    for (fact_id, turn_id), repeat in USER_REPEATS.read_all(private).items():
        if upload := uploads.get(reader.find_latest_id(fact_id)):
            repeats[upload.id, turn_id] = structs.replace(repeat, is_copy=True)
    # An upload has no history that would show a person's correction. It does have its own pin.
    databases = [file.tx for file in files]
    protected = {
        upload.id: upload.revision
        for fact, upload in copies
        if find_protection(databases, structs.replace(fact, pinned=False))
    }
    return assessments, repeats, protected
