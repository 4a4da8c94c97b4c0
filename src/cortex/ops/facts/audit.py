"""What could be tidied in a memory, or in an export of another one, each with the command that settles it."""

import asyncio
import json
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta, Struct
from msgspec.structs import replace

from cortex import importers
from cortex.base import limits
from cortex.base.ids import short
from cortex.base.sensitive import credentials
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.importers import Item, document_names
from cortex.memory import captured, lookup
from cortex.memory.anchors import stored
from cortex.memory.checks import audit_rules
from cortex.memory.checks.audit_rules import AuditedText, AuditFinding, Kind
from cortex.memory.language_share import is_foreign
from cortex.memory.lookup import Filters
from cortex.memory.model import is_resolved_false
from cortex.memory.project_access import ProjectAccess
from cortex.memory.statements.related_pairs import StoredVector
from cortex.memory.time_view import TimeView, effective_now
from cortex.ops import fields, refuse_secrets
from cortex.ops.anchors.reading import attach_to_all
from cortex.ops.context import Context
from cortex.ops.operation import Cli, FileUse, Request, Tool, operation
from cortex.retrieval.embed import model_files
from cortex.retrieval.index import vector_store

# Facts compared with each other, and in what steps they are read.
AUDIT_FACTS_MAX = 20_000
AUDIT_STEP_FACTS = 1_000
FLAWS_SHOWN = 10

_VECTORS = (
    "SELECT v.embedder_id, v.codes, e.name FROM vector AS v JOIN embedder AS e ON e.id = v.embedder_id"
    f" WHERE v.revision_id = ? AND v.kind = {vector_store.PASSAGE} AND length(v.codes) = e.dimension LIMIT 2"
)
_LINKS = (
    "SELECT l.earlier, l.later FROM json_each(?) AS j CROSS JOIN fact_link AS l ON l.later = j.value"
    " WHERE NOT l.repeats ORDER BY l.score DESC"
)


class Audited(Struct, frozen=True, kw_only=True):
    """A fact that a finding is about, by its id, or an entry by its place in the file. `says` is its beginning."""

    id: str
    says: str


class AuditSuggestion(Struct, frozen=True, kw_only=True):
    """Something to settle, and the commands that do: all of `settle`, or the one that is right where they are `either`.

    There are none for entries of a file.
    """

    kind: Kind
    project: str
    why: str
    facts: list[Audited]
    settle: list[str]
    either: bool


class AuditedProject(Struct, frozen=True, kw_only=True):
    """How many facts of a project were looked at, and what was found among them."""

    name: str
    facts: int
    secrets: int
    contradictions: int
    duplicates: int
    junk: int
    stale: int
    updates: int = 0


class AuditReport(Struct, frozen=True, kw_only=True):
    """What was found among the facts that were `looked_at`, of all that there are.

    `findings` has the first of each kind in each project; the counts are those of all. With `next` as `before` another
    audit goes on with older facts.
    """

    looked_at: int
    facts: int
    projects: list[AuditedProject]
    findings: list[AuditSuggestion]
    next: str | None


class AuditFacts(Request[AuditReport], frozen=True, kw_only=True):
    """Look for what could be tidied."""

    paths: (
        Annotated[
            list[fields.FilePath],
            Meta(
                description="Files to look into instead, such as exports of mem0 or of the MCP memory server.",
                max_length=limits.IMPORT_FILES_MAX,
            ),
        ]
        | None
    ) = None
    format: (
        Annotated[str, Meta(description=f"Of the files: {', '.join(importers.FORMATS)}; found out unless given.")]
        | None
    ) = None
    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    kinds: Annotated[
        list[Kind], Meta(description="Only findings of these kinds.", max_length=len(audit_rules.KINDS))
    ] = []
    limit: Annotated[
        int, Meta(description="How many findings of each kind are told for each project.", ge=1, le=limits.PAGE_MAX)
    ] = FLAWS_SHOWN
    before: (
        Annotated[str, Meta(description="`next` of the audit before: go on with older facts.", max_length=64)] | None
    ) = None

    def check(self) -> None:
        """Raise Invalid for what files have no use for."""
        if self.format is not None and not self.paths:
            raise Invalid("a format is given and no file", "name the files, or leave it out")
        if self.paths and (self.before is not None or self.all_projects or self.project is not None):
            raise Invalid("files are in no project", "leave out the projects")

    def opens(self, usual: FileUse) -> FileUse:
        """Files of others are looked into without a memory."""
        return "unused" if self.paths else usual


@operation(
    "memory.audit",
    effect="read",
    order="local",
    method="audit",
    cli=(Cli("audit [PATHS...]", rename={"kinds": "kind"}),),
    mcp=Tool("all", title="Audit the memory", hidden=("paths", "format")),
    http=("POST /v1/audit",),
    confined=True,
    heavy=True,
)
async def audit(ctx: Context, request: AuditFacts) -> AuditReport:
    """Find secrets, contradictions, duplicates, junk, stale facts and updates, each with a command to settle it.

    Nothing is changed. The newest facts are compared with each other; the answer says how many, and how to go on.
    """
    if request.paths:
        looked = await asyncio.to_thread(_entries, request.paths, request.format, ctx.now())
    else:
        looked = await _facts(ctx, request)
    found = await asyncio.to_thread(lambda: list(audit_rules.audit(looked.statements, looked.now)))
    if not request.paths and (not request.kinds or "stale" in request.kinds):
        found = await _add_outdated(ctx, found, looked.statements, looked.now)
    if not request.paths and (not request.kinds or "update" in request.kinds):
        await ctx.semantic_index.link_before_read(embeds=False)
        ids = json.dumps([each.id for each in looked.statements if each.holds])
        links: list[Any] = await ctx.database.read(lambda tx: tx.execute(_LINKS, (ids,)).fetchall())
        found += list(audit_rules.report_links(looked.statements, links, found))
    return _report(request, looked, found)


@dataclass(frozen=True)
class _Looked:
    """What was looked at, the newest first, and what time it was.

    `total` is how much is believed in all; from the fact `following` another audit goes on.
    """

    statements: list[AuditedText]
    now: str
    total: int
    following: str | None = None


async def _facts(ctx: Context, request: AuditFacts) -> _Looked:
    narrow = fields.filters(ctx, fields.search_projects(ctx, request.project, every=request.all_projects), [], [])
    now = await ctx.database.read(lambda tx: effective_now(tx, ctx.now()))
    before: int | None = limits.SEQ_MAX
    if request.before is not None:
        before = await ctx.database.read(partial(_row, name=request.before, reach=ctx.reach))
    statements: list[AuditedText] = []
    believed: list[str] = []
    while before is not None and len(believed) < AUDIT_FACTS_MAX:
        read, before = await ctx.database.read(partial(_step, narrow=narrow, now=now, before=before))
        statements += read
        believed += [each.id for each in read if each.believed]
        ctx.progress(len(believed), 0, "looking at facts")
    if before is None and request.before is None:
        return _Looked(statements, now, len(believed))
    # Counting reads every row: only where there are more than were looked at.
    total = await ctx.database.read(partial(lookup.count, filters=narrow))
    return _Looked(statements, now, total, None if before is None else believed[-1])


def _row(tx: Tx, name: str, reach: ProjectAccess) -> int:
    return lookup.row_of(tx, lookup.current(tx, lookup.resolve(tx, name, reach)))


def _step(tx: Tx, narrow: lookup.Filters, now: str, before: int) -> tuple[list[AuditedText], int | None]:
    """The statements of the next revisions, and the row below which others follow."""
    read = lookup.revisions(tx, narrow, TimeView(now), before=before, limit=AUDIT_STEP_FACTS)
    rows, statements = [], []
    for each in read:
        rows.append(each.row_id)
        statement = _of_fact(each, _telling(tx, each.fact.id), _read_vector(tx, each) if each.holds else None)
        if (statement.believed and not captured.is_candidate(each.fact)) or statement.secret:
            statements.append(statement)
    return statements, rows[-1] if len(rows) == AUDIT_STEP_FACTS else None


def _read_vector(tx: Tx, revision: lookup.Revision) -> StoredVector | None:
    """The vector of a revision that was embedded as one passage, by a model that knows its language."""
    rows: list[Any] = tx.execute(_VECTORS, (revision.row_id,)).fetchall()
    # To the English model any two texts of another language look alike.
    if len(rows) != 1 or (rows[0][2] == model_files.ENGLISH.version and is_foreign(revision.fact.content)):
        return None
    return StoredVector(*rows[0][:2])


def _telling(tx: Tx, fact: str) -> str:
    """The first reason of a vote on a fact in which there is a secret."""
    reasons: Any = tx.execute("SELECT reason FROM vote_reason WHERE fact = ?", (fact,))
    return next((reason for (reason,) in reasons if refuse_secrets.holds_secret(reason)), "")


def _of_fact(held: lookup.Revision, reason: str, vector: StoredVector | None) -> AuditedText:
    """What a fact says, and what a vote on it does: that goes with it when it is forgotten."""
    fact = held.fact
    return audit_rules.audited_text(
        id=fact.id,
        project=fact.project,
        texts={**dict(refuse_secrets.texts(fact)), "reason of a vote": reason},
        actor=fact.actor,
        since=fact.valid_from,
        until=fact.valid_until,
        recorded_at=fact.recorded_at,
        believed=fact.retired_at is None,
        holds=held.holds and not is_resolved_false(fact),
        confirmed=fact.revision > 1 or held.voted,
        apart=held.apart,
        document=document_names.document(fact.key, fact.source),
        standing=fact.consensus_score,
        vector=vector,
    )


def _entries(paths: list[str], form: str | None, now: str) -> _Looked:
    """The first entries of files, as a memory would have them: of each slot only the latest value is true."""
    statements: list[AuditedText] = []
    total = 0
    for path in map(Path, paths):
        for item in _items(path, form):
            total += 1
            if total <= AUDIT_FACTS_MAX:
                statements.append(_of_item(item, path.name, now))
    begun = sorted((each for each in statements if each.holds and each.key), key=lambda each: each.since)
    latest = {(each.project, each.key): each for each in begun}
    return _Looked(
        [
            each if each.key is None or latest.get((each.project, each.key)) is each else replace(each, holds=False)
            for each in reversed(statements)
        ],
        now,
        total,
    )


def _items(path: Path, form: str | None) -> Iterator[Item]:
    read = importers.read(path, form or importers.detect(path), name=path.name)
    return (entry for entry in read if isinstance(entry, Item))


def _of_item(item: Item, file: str, now: str) -> AuditedText:
    since = item.valid_from or now
    return audit_rules.audited_text(
        id=item.where,
        project=f"{file}: {item.project}" if item.project else file,
        texts=dict(refuse_secrets.texts(item)),
        actor=file,
        since=since,
        until=item.valid_until,
        recorded_at=min(since, now),
        holds=since <= now and (item.valid_until is None or item.valid_until > now),
    )


def _report(request: AuditFacts, looked: _Looked, found: list[AuditFinding]) -> AuditReport:
    wanted = [flaw for flaw in found if not request.kinds or flaw.kind in request.kinds]
    wanted.sort(key=lambda flaw: (flaw.about[0].project, audit_rules.KINDS.index(flaw.kind)))
    told: list[AuditSuggestion] = []
    counts: Counter[tuple[str, Kind]] = Counter()
    listed: Counter[tuple[str, Kind]] = Counter()
    for flaw in wanted:
        place = flaw.about[0].project, flaw.kind
        counts[place] += 1
        if listed[place] < request.limit and (request.kinds or not flaw.is_minor):
            listed[place] += 1
            told.append(_to_settle(flaw, commands=not request.paths))
    looked_at: Counter[str] = Counter()
    for each in looked.statements:
        looked_at[each.project] += each.believed
    return AuditReport(
        looked_at=looked_at.total(),
        facts=looked.total,
        projects=[
            AuditedProject(
                name=name,
                facts=looked_at[name],
                secrets=counts[name, "secret"],
                contradictions=counts[name, "contradiction"],
                duplicates=counts[name, "duplicate"],
                junk=counts[name, "junk"],
                stale=counts[name, "stale"],
                updates=counts[name, "update"],
            )
            for name in sorted(looked_at)
        ],
        findings=told,
        next=looked.following,
    )


def _commands(going: AuditedText, flaw: AuditFinding) -> list[str]:
    """What lets a fact go. One from a document would come back with the next import: that is to be changed."""
    newer = flaw.about[0]
    if flaw.kind == "secret":
        # What is retracted can still be read in the history; what is forgotten is gone.
        own = f"cortex forget {short(going.id)}"
    elif not going.holds and going.since < newer.since:
        # It was true until the newer one began, and stays so.
        own = f"cortex revise {short(going.id)} --valid-until {newer.since}"
    else:
        own = f"cortex retract {short(going.id)}"
    path = going.document
    # A file of another repository lies who knows where; and a name with a secret in it is not told.
    if path is None or ":" in path or credentials.find(path):
        return [own]
    return [own, edit_command(path)] if flaw.kind == "secret" else [edit_command(path)]


def edit_command(path: str) -> str:
    """The command that opens a document.

    Agents can make up names, and editors run what some begin with: `+!reboot`.
    """
    home = "~/" if path.startswith("~/") else ""
    here = "" if home or re.match(r"[\w./]", path) else "./"
    return f"$EDITOR {home}{shlex.quote(here + path.removeprefix(home))}"


def _to_settle(flaw: AuditFinding, *, commands: bool) -> AuditSuggestion:
    going = [command for each in flaw.may_go for command in _commands(each, flaw)]
    if flaw.by_code:
        going = [f"cortex revise {short(flaw.about[0].id)} --confirm", *going]
    elif flaw.kind == "update":
        later, earlier = flaw.about
        replace_it = f"cortex revise {short(later.id)} --replaces {short(earlier.id)}"
        going = _commands(earlier, flaw) if earlier.document else [replace_it]
    elif flaw.kind == "stale":
        # A vote says that it still holds.
        going = [f"cortex vote {short(flaw.about[0].id)} +1", *going]
    return AuditSuggestion(
        kind=flaw.kind,
        project=flaw.about[0].project,
        why=flaw.why,
        facts=[Audited(id=each.id, says=each.shown) for each in flaw.about],
        settle=going if commands else [],
        either=not flaw.all_go,
    )


async def _add_outdated(
    ctx: Context, found: list[AuditFinding], statements: Sequence[AuditedText], now: str
) -> list[AuditFinding]:
    """The findings, after one for each statement whose code changed or is gone. That replaces one about its age."""
    holding = {statement.id: statement for statement in statements if statement.holds}
    filters = Filters(projects=tuple({statement.project for statement in holding.values()}), reach=ctx.reach)
    facts = await ctx.database.read(lambda tx: stored.find_anchored(tx, filters, TimeView(now)))
    outdated = {}
    for fact in await attach_to_all(ctx, [fact for fact in facts if fact.id in holding], wait=True):
        if changes := "; ".join(anchor.describe() for anchor in fact.anchors if anchor.is_outdated):
            about = (holding[fact.id],)
            outdated[fact.id] = AuditFinding(
                kind="stale", why=f"its code changed: {changes}", about=about, may_go=about, all_go=False, by_code=True
            )
    return [*outdated.values(), *(one for one in found if one.kind != "stale" or one.about[0].id not in outdated)]
