"""The stores that hold facts: a database on this machine, or a server. Each plans and erases its part of an erasure."""

from contextlib import suppress
from functools import partial
from typing import Literal, cast

from msgspec import Struct, structs

from cortex.base.ids import to_hex
from cortex.base.request_base import Run
from cortex.db.connect import Tx
from cortex.documents.stored import team
from cortex.documents.stored.file_parts import FilePart
from cortex.errors import Invalid, NotFound
from cortex.memory.erasure.erasure import Sample
from cortex.memory.erasure.erasure_plan import ErasurePlan, ForgottenText, plan_erasure
from cortex.memory.facts import lookup
from cortex.memory.model import Fact, ForgetReceipt
from cortex.memory.ops.erasure import commands, save_queue, scrub
from cortex.memory.ops.erasure.report import ErasureOutcome
from cortex.memory.ops.erasure.requests import BulkErasure, ErasureRequest, ForgottenFacts
from cortex.memory.ops.facts import read, selection, write
from cortex.memory.ops.facts.authors import require_own_text
from cortex.memory.ops.facts.commands import Erased
from cortex.memory.ops.facts.hiding import hide_sources
from cortex.memory.ops.facts.read import ReadHistory
from cortex.memory.ops.facts.write import ForgetFact
from cortex.memory.ops.facts.write_guard import require_writable
from cortex.memory.versions import histories, moves
from cortex.ops import fields, journal, spelling
from cortex.ops.calls import Backend
from cortex.ops.context import Context
from cortex.ops.operation import Request
from cortex.ops.permissions import ACTING_WRITER
from cortex.sessions.episodes.queries import find_citing_patterns
from cortex.sessions.learned.messages import list_remaining_repeats, list_repeats, name_statements
from cortex.sessions.learned.source_messages import list_earlier_values
from cortex.settings import Settings
from cortex.trust.admission.policy import has_reviewed

# Why a part is erased: the user selected it, it is the same statement in another store, or it quotes forgotten text.
type Role = Literal["selected", "linked", "quote"]


class LocalStore(Struct, eq=False):
    """The shared or the private database on this machine. It collects the ids and samples that await scrubbing."""

    ctx: Context
    erased: list[str] = []
    samples: list[Sample] = []
    is_changed: bool = False

    async def run[R: Struct](self, request: Request[R]) -> R:
        """Read or replace a fact in this database alone. `ctx.call` would involve the other one."""
        from cortex.memory.ops.facts import pin  # few erasures replace an episode

        operations = {each.request: each for each in (read.show, read.history, read.list_facts, write.store, pin.pin)}
        return cast("R", await operations[type(request)].run(self.ctx, request))

    async def plan_statement(self, name: str, role: Role, *, follows_moves: bool = True) -> LocalPart:
        """Plan to erase a fact and its other versions. Raises NotFound."""
        ctx = self.ctx
        try:
            fact_id = await write.resolve_id(ctx, name, rewound=True)
        except NotFound:
            if not (remaining := await ctx.database.read(partial(self._list_remaining, name=name))):
                raise
            fact_id = remaining[-1]
        if len(to_hex(name)) < 32 and await ctx.database.read(journal.read_ordering) != "local":
            # The short id may come from another member, where it could mean a fact that has not been synced here yet.
            raise Invalid(
                f"{name!r} is a shortened id", f"a cluster requires the full id; on this node it matches {fact_id}"
            )
        return await ctx.database.read(lambda tx: self._plan(tx, [fact_id], role, follows_moves=follows_moves))

    async def plan_bulk(self, request: BulkErasure) -> LocalPart:
        """Plan to erase a selection. Raises Forbidden if this device's hub would refuse it."""
        ctx = self.ctx
        selector = request.to_selector()
        if selector.types:
            selector = await spelling.respell_filters(ctx, selector)
        part = await self.plan_selected(selector, await selection.select_ids(ctx, selector))
        assert part.preview is not None, "a selection has a preview"
        unselected = await selection.describe_unselected(ctx, selector, part.ids, believed_only=False)
        part.preview = part.preview._replace(unselected=unselected)
        return part

    async def plan_selected(self, selector: selection.FactSelector, ids: list[str]) -> LocalPart:
        ctx = self.ctx
        selector = structs.replace(selector, if_digest=None)  # the digest is that of all stores
        part = await ctx.database.read(
            lambda tx: self._plan(tx, ids, "selected", follows_moves=selector.names_statements)
        )
        part.ids = list(dict.fromkeys([*ids, *reversed(part.ids)]))
        part.preview = await selection.confirm_selection(ctx, selector, part.ids)
        return part

    async def plan_copies(self, ids: list[str], *, follows_moves: bool) -> LocalPart:
        """Plan to erase the copies of a server's facts in batches. The empty preview keeps them out of the count."""
        part = await self.ctx.database.read(lambda tx: self._plan(tx, ids, "linked", follows_moves=follows_moves))
        part.preview = selection.SelectedFacts(0, "", [])
        return part

    async def plan_quotes(self, ids: list[str]) -> LocalPart:
        """Plan to erase facts in batches because they quote the selected ones."""
        return structs.replace(await self.plan_copies(ids, follows_moves=False), role="quote")

    def _list_remaining(self, tx: Tx, name: str) -> list[str]:
        """List the versions that are left of an erased fact, because `forget` was interrupted or was an older one."""
        fact_id = lookup.resolve(tx, name, self.ctx.reach, forgotten=True)
        return histories.list_versions(tx, fact_id) or moves.list_copies(tx, [fact_id], self.ctx.reach, onward=True)

    def _plan(self, tx: Tx, selected: list[str], role: Role, *, follows_moves: bool) -> LocalPart:
        """Add the versions, moved copies and repeats of the selected facts, and the facts learned from them."""
        reach = self.ctx.reach
        copies = []
        if follows_moves:
            copies += moves.list_copies(tx, selected, reach, onward=True)
            copies += [fact.id for fact in list_repeats(tx, set(selected))]
        plan = plan_erasure(tx, [*selected, *copies], reach, self.ctx.now())
        spared = moves.map_spared(tx, plan.erased)
        visible = [fact_id for fact_id, project in spared.items() if reach.includes(project)]
        plan = plan._replace(follows_moves=follows_moves, spared=visible, has_hidden_spared=len(visible) < len(spared))
        patterns = find_citing_patterns(tx, plan.erased, reach)
        # Refuse before anything changes. Each transaction checks again, since a colleague may write meanwhile.
        changed = [*plan.erased, *patterns, *plan.shadowed]
        require_writable(tx, self.ctx.caller.grant, changed)
        require_own_text(tx, self.ctx.caller.grant.erases_only_for, [*plan.erased, *patterns])
        if has_reviewed(tx):
            from cortex.trust.admission.guard import require_erasable  # most databases have only open projects

            require_erasable(tx, self.ctx.caller.describe_writer(), changed, self.ctx.now())
        return LocalPart(
            self, role, plan.erased, plan.text, plan.projects, plan.first_recorded_at, selected, plan, patterns
        )


class LocalPart(Struct):
    """The facts to erase in one local database. Only a bulk erasure has a `preview`."""

    store: LocalStore
    role: Role
    ids: list[str]
    text: ForgottenText
    projects: set[str]
    stored_at: str
    selected: list[str]
    plan: ErasurePlan
    patterns: list[str]
    preview: selection.SelectedFacts | None = None

    async def erase(self, outcome: ErasureOutcome) -> None:
        """Erase the rows. The order ensures that a crash revives no text, and that repeating the request finishes."""
        ctx = self.store.ctx
        plan = self.plan
        fact_ids = [*self.patterns, *plan.erased]
        outcome.has_team_file |= await ctx.database.read(lambda tx: any(map(partial(team.is_team_fact, tx), self.ids)))
        named_ids = self.selected if plan.follows_moves else []
        statements = await ctx.database.read(partial(name_statements, fact_ids=named_ids))
        # Only a fact knows its message, so the messages are hidden first.
        earlier_ids = await ctx.database.read(partial(list_earlier_values, erased_ids=fact_ids))
        outcome.hidden_messages += await hide_sources(ctx, [*fact_ids, *earlier_ids])
        # While the text exists: drop the reasons of votes, hash the lines for imports, and sample the bytes.
        await commands.prepare(ctx, fact_ids)
        samples = await scrub.take_samples(ctx, fact_ids)
        # End the earlier versions and values that are kept, or they would become current.
        # This changes nothing that is current, so it needs no maintainer in a reviewed project.
        with ACTING_WRITER.set(None):
            await commands.end_versions(ctx, sorted({*plan.shadowed, *plan.outdated}))
        if plan.follows_moves:
            await commands.announce_names(ctx, self.selected)
        # Patterns come first, because they can be found only through their episodes. Versions go oldest first.
        results: dict[str, Erased] = {}
        if self.preview is not None:
            await commands.erase_batches(ctx, fact_ids)
        else:
            await commands.erase_batches(ctx, self.patterns)
            results = await commands.erase_singly(ctx, plan.erased)
            if not results:
                raise NotFound(f"no such fact: {self.selected[0]}", "it may have been forgotten already")
        # Another process may have imported an edit or learned a repeat since the plan.
        late = await ctx.database.read(partial(list_remaining_repeats, erased_ids=named_ids, statements=statements))
        outcome.hidden_messages += await hide_sources(ctx, late)
        results |= await commands.erase_remaining(ctx, [*self.selected, *late], follows_moves=plan.follows_moves)
        self.ids = list(dict.fromkeys([*self.ids, *results]))
        self.store.erased += [*self.patterns, *self.ids]
        self.store.samples += samples
        self.store.is_changed = True
        self.record(outcome)
        if self.role == "quote":
            return
        # An upload or a share may link a copy of the text to an id that a move has erased.
        outcome.erased += await ctx.database.read(partial(moves.list_erased_sources, fact_ids=self.ids))
        if self.role == "selected" and self.preview is None:
            named = results.get(self.selected[0]) or next(reversed(results.values()))
            revisions = sum(result.revisions for result in results.values())
            outcome.named = (self.selected[0], structs.replace(named, revisions=revisions))

    def record(self, outcome: ErasureOutcome) -> None:
        outcome.patterns += self.patterns
        if self.role == "quote":
            outcome.quoting += self.ids
            return
        outcome.erased += self.ids
        outcome.versions += set(self.ids).difference(self.selected)
        outcome.copies += self.plan.copies
        outcome.plans.append(self.plan)
        if self.preview is not None:
            outcome.selections.append(self.preview)


class ServerStore(Struct, eq=False):
    """The server of this client.

    It runs a complete erasure of its own, but cannot reach this machine. The plan therefore reads the text beforehand.
    """

    run: Run
    settings: Settings

    async def plan_statement(self, name: str, role: Role) -> ServerPart:
        revisions = []
        with suppress(NotFound):  # the erasure reports it, or finds a remaining version
            history = await self.run(ReadHistory(id=name))
            revisions = [*history.revisions, *await self._read([version.id for version in history.versions])]
        return self._plan(ForgetFact(id=name), role, [fact.id for fact in revisions], revisions)

    async def plan_bulk(self, request: BulkErasure) -> ServerPart:
        preview = await self.run(structs.replace(request, yes=False, if_digest=None))
        ids = preview.erased
        # Reading takes a request for each fact, so a large selection is read only if its text may be on this machine.
        may_be_here = bool(preview.files or save_queue.list_entries(self.settings))
        revisions = []
        if request.yes and (may_be_here or preview.facts <= selection.PREVIEW_FACTS):
            revisions = await self._read(ids)
        if may_be_here or request.if_digest is not None:
            request = structs.replace(request, if_digest=preview.digest)
        part = self._plan(request, "selected", ids, revisions)
        part.result = preview
        return part

    async def _read(self, fact_ids: list[str]) -> list[Fact]:
        return [fact for fact_id in fact_ids for fact in await read_revisions(self, fact_id)]

    def _plan(self, request: ErasureRequest, role: Role, ids: list[str], revisions: list[Fact]) -> ServerPart:
        entries = [(fact.id, _to_entry(fact)) for fact in revisions]
        text = ForgottenText(entry for _, entry in entries)
        stored_at = min((fact.recorded_at for fact in revisions), default="")  # if unknown, any backup may have it
        return ServerPart(self, role, ids, text, {fact.project for fact in revisions}, stored_at, request, entries)


class ServerPart(Struct):
    """The request that erases facts on a server, with the revisions that were read from it."""

    store: ServerStore
    role: Role
    ids: list[str]
    text: ForgottenText
    projects: set[str]
    stored_at: str
    request: ErasureRequest
    entries: list[tuple[str, FilePart]]
    # The server's last response to a bulk request.
    result: ForgottenFacts | None = None

    @property
    def preview(self) -> selection.SelectedFacts | None:
        if self.result is None:
            return None
        result = self.result
        unselected = "" if result.facts else result.note  # an empty part is dropped, so its note is not shown otherwise
        return selection.SelectedFacts(result.facts, result.digest, result.newest, result.note, unselected)

    async def erase(self, outcome: ErasureOutcome) -> None:
        result = await self.store.run(cast("Request[ForgetReceipt | ForgottenFacts]", self.request))
        if isinstance(result, ForgottenFacts):
            self.result = result
            self.record(outcome)
            return
        if self.role == "quote":
            outcome.quoting += [result.id, *result.erased]
            outcome.quote_receipts.append(result)
            return
        if self.role == "selected":
            outcome.named = (result.id, Erased(revisions=result.revisions, entry=result.entry, at=result.erased_at))
        outcome.erased += result.erased
        outcome.residue += result.residue
        outcome.server_receipts.append(result)

    def record(self, outcome: ErasureOutcome) -> None:
        if self.result is not None and self.preview is not None:
            outcome.erased += self.result.erased
            outcome.selections.append(self.preview)
            outcome.server_receipts.append(self.result)


type Store = LocalStore | ServerStore
type Part = LocalPart | ServerPart


class Stores(Struct):
    """The stores that one erasure can reach."""

    settings: Settings
    shared: Store
    private: LocalStore | None = None
    # The backend of a server's client. It can create the private database.
    client: Backend | None = None
    # Under a connection, the local database. It has the hidden copies of uploaded facts.
    copies: LocalStore | None = None

    @property
    def local(self) -> list[LocalStore]:
        stores = dict.fromkeys((self.shared, self.private, self.copies))
        return [store for store in stores if isinstance(store, LocalStore)]

    @property
    def is_postgres(self) -> bool:
        return self.settings.postgres_url is not None

    @property
    def is_owner(self) -> bool:
        """Whether the caller owns this machine's files. A caller with an API key may not learn their paths."""
        return all(store.ctx.caller.grant.is_owner for store in self.local)


async def open_stores(ctx: Context) -> Stores:
    """Return the databases on this machine. An API key or a user's view reaches only the shared one."""
    stores = Stores(ctx.settings, LocalStore(ctx))
    if ctx.caller.grant.is_owner and ctx.private.exists():
        stores.private = LocalStore(await ctx.private.open(ctx))
    return stores


async def open_client_stores(client: Backend, copies: Context | None) -> Stores:
    stores = Stores(client.settings, ServerStore(client.send, client.settings), client=client)
    if copies is not None:
        stores.copies = LocalStore(copies)
    if client.has_private():
        stores.private = LocalStore(await client.open_private())
    return stores


async def read_revisions(store: Store, fact_id: str) -> list[Fact]:
    """Read a fact's revisions. It has none if it is erased or not accessible."""
    try:
        return (await store.run(ReadHistory(id=fact_id))).revisions
    except NotFound:
        return []


def _to_entry(fact: Fact) -> FilePart:
    return FilePart(fact.content, fact.key, fact.source, fields.as_stored(fact)["meta"], fact.thread, fact.seq)
