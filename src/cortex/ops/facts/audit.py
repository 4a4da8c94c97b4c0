"""The audit finds facts that need cleanup, in the database or an export file. It suggests a command for each."""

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

from cortex.base import limits
from cortex.base.ids import shorten_id
from cortex.base.sensitive import credentials
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.importers import document_names, readers
from cortex.importers.detect import detect
from cortex.importers.items import Item
from cortex.memory import captured, import_marks, lookup
from cortex.memory.anchors import stored
from cortex.memory.checks import audit_rules
from cortex.memory.checks.audit_rules import AuditedText, AuditFinding, Kind
from cortex.memory.language_share import is_foreign
from cortex.memory.lookup import Filters
from cortex.memory.model import is_resolved_false
from cortex.memory.project_access import ProjectAccess
from cortex.memory.statements.related_pairs import StoredVector
from cortex.memory.time_view import TimeView, compute_effective_now
from cortex.ops import fields, refuse_secrets
from cortex.ops.anchors.reading import attach_to_all
from cortex.ops.context import Context
from cortex.ops.operation import Cli, FileUse, Request, Tool, operation
from cortex.retrieval.embed import model_files
from cortex.retrieval.index import vector_store

# The maximum number of facts that one audit compares, and the number read per transaction.
AUDIT_FACTS_MAX = 20_000
AUDIT_STEP_FACTS = 1_000
FLAWS_SHOWN = 10

_VECTORS = (
    "SELECT e.name, v.codes FROM vector AS v JOIN embedder AS e ON e.id = v.embedder_id"
    f" WHERE v.revision_id = ? AND v.kind = {vector_store.PASSAGE} AND length(v.codes) = e.dimension LIMIT 2"
)
_LINKS = (
    "SELECT l.earlier, l.later FROM json_each(?) AS j CROSS JOIN fact_link AS l ON l.later = j.value"
    " WHERE NOT l.repeats ORDER BY l.score DESC"
)


class Audited(Struct, frozen=True, kw_only=True):
    """A fact that a finding refers to.

    `id` is the fact's id, or the entry's position if a file was audited. `says` is the start of its text.
    """

    id: str
    says: str


class AuditSuggestion(Struct, frozen=True, kw_only=True):
    """A finding, with the commands that fix it in `settle`.

    If `either` is true, run only the command that applies. Otherwise run them all. Findings in files have no commands.
    """

    kind: Kind
    project: str
    why: str
    facts: list[Audited]
    settle: list[str]
    either: bool


class AuditedProject(Struct, frozen=True, kw_only=True):
    """The number of facts examined in a project, and the number of findings of each kind."""

    name: str
    facts: int
    secrets: int
    contradictions: int
    duplicates: int
    junk: int
    stale: int
    updates: int = 0


class AuditReport(Struct, frozen=True, kw_only=True):
    """The result of an audit. `looked_at` facts were examined, out of `facts` in total.

    `findings` lists the first findings of each kind in each project, while the counts include all of them. Pass `next`
    as `before` to continue with older facts.
    """

    looked_at: int
    facts: int
    projects: list[AuditedProject]
    findings: list[AuditSuggestion]
    next: str | None
    changed_files: Annotated[list[str], Meta(description="Unfollowed files that changed after their import.")] = []


class AuditFacts(Request[AuditReport], frozen=True, kw_only=True):
    """Find facts that need cleaning up."""

    paths: (
        Annotated[
            list[fields.FilePath],
            Meta(
                description="Audit these files instead, such as exports from mem0 or the MCP memory server.",
                max_length=limits.IMPORT_FILES_MAX,
            ),
        ]
        | None
    ) = None
    format: (
        Annotated[str, Meta(description=f"The format of the files: {', '.join(readers.FORMATS)}. Default: detected.")]
        | None
    ) = None
    project: fields.Project | None = None
    all_projects: fields.AllProjects = False
    kinds: Annotated[
        list[Kind], Meta(description="Only findings of these kinds.", max_length=len(audit_rules.KINDS))
    ] = []
    limit: Annotated[
        int, Meta(description="Maximum findings to list per kind and project.", ge=1, le=limits.PAGE_MAX)
    ] = FLAWS_SHOWN
    before: (
        Annotated[
            str, Meta(description="Continue with older facts: the `next` value of the previous audit.", max_length=64)
        ]
        | None
    ) = None

    def check(self) -> None:
        """Raise Invalid for a format without files, or for files with options that apply only to the database."""
        if self.format is not None and not self.paths:
            raise Invalid(
                "`format` applies only to files, but no file was specified", "name the files, or leave it out"
            )
        if self.paths and (self.before is not None or self.all_projects or self.project is not None):
            raise Invalid("`project`, `all_projects` and `before` do not apply to files", "leave them out")

    def opens(self, usual: FileUse) -> FileUse:
        """Return "unused" when auditing files, which needs no database."""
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
    """Find secrets, contradictions, duplicates and other clutter.

    Also finds junk, stale facts and likely updates, and suggests a command to fix each. Changes nothing. The newest
    facts are compared with each other; the result says how many, and how to continue.
    """
    if request.paths:
        sample = await asyncio.to_thread(_read_file_sample, request.paths, request.format, ctx.now())
    else:
        sample = await _read_fact_sample(ctx, request)
    findings = await asyncio.to_thread(lambda: list(audit_rules.audit(sample.statements, sample.now)))
    if not request.paths and (not request.kinds or "stale" in request.kinds):
        findings = await _add_outdated(ctx, findings, sample.statements, sample.now)
    if not request.paths and (not request.kinds or "update" in request.kinds):
        await ctx.semantic_index.link_before_read(embeds=False)
        ids = json.dumps([each.id for each in sample.statements if each.holds])
        links: list[Any] = await ctx.database.read(lambda tx: tx.execute(_LINKS, (ids,)).fetchall())
        findings += list(audit_rules.report_links(sample.statements, links, findings))
    return _build_report(request, sample, findings)


@dataclass(frozen=True)
class _Sample:
    """The statements to audit, newest first, and the time of the audit.

    `total` counts all unretracted facts. `following` is the fact after which the next audit continues.
    """

    statements: list[AuditedText]
    now: str
    total: int
    following: str | None = None


async def _read_fact_sample(ctx: Context, request: AuditFacts) -> _Sample:
    filters = fields.filters(ctx, fields.search_projects(ctx, request.project, every=request.all_projects), [], [])
    now = await ctx.database.read(lambda tx: compute_effective_now(tx, ctx.now()))
    before: int | None = limits.SEQ_MAX
    if request.before is not None:
        before = await ctx.database.read(partial(_find_row, name=request.before, reach=ctx.reach))
    statements: list[AuditedText] = []
    unretracted: list[str] = []
    while before is not None and len(unretracted) < AUDIT_FACTS_MAX:
        read, before = await ctx.database.read(partial(_read_batch, filters=filters, now=now, before=before))
        statements += read
        unretracted += [each.id for each in read if each.believed]
        ctx.progress(len(unretracted), 0, "examining facts")
    if before is None and request.before is None:
        return _Sample(statements, now, len(unretracted))
    # Counting reads every row, so do it only if the audit did not cover all facts.
    total = await ctx.database.read(partial(lookup.count, filters=filters))
    return _Sample(statements, now, total, None if before is None else unretracted[-1])


def _find_row(tx: Tx, name: str, reach: ProjectAccess) -> int:
    return lookup.find_row_id(tx, lookup.get_current(tx, lookup.resolve(tx, name, reach)))


def _read_batch(tx: Tx, filters: lookup.Filters, now: str, before: int) -> tuple[list[AuditedText], int | None]:
    """Read the next batch of statements. Also return the row to continue from, or None at the end."""
    revisions = lookup.iter_revisions(tx, filters, TimeView(now), before=before, limit=AUDIT_STEP_FACTS)
    rows, statements = [], []
    for revision in revisions:
        rows.append(revision.row_id)
        statement = _convert_revision(
            revision,
            _find_secret_vote_reason(tx, revision.fact.id),
            _read_vector(tx, revision) if revision.holds else None,
        )
        if (statement.believed and not captured.is_candidate(revision.fact)) or statement.secret:
            statements.append(statement)
    return statements, rows[-1] if len(rows) == AUDIT_STEP_FACTS else None


def _read_vector(tx: Tx, revision: lookup.Revision) -> StoredVector | None:
    """Return a revision's vector. It must be a single passage, embedded by a model that supports its language."""
    rows: list[Any] = tx.execute(_VECTORS, (revision.row_id,)).fetchall()
    # The English model gives similar vectors to any two texts in another language.
    if len(rows) != 1 or (rows[0][0] == model_files.ENGLISH.version and is_foreign(revision.fact.content)):
        return None
    return StoredVector(*rows[0])


def _find_secret_vote_reason(tx: Tx, fact: str) -> str:
    reasons: Any = tx.execute("SELECT reason FROM vote_reason WHERE fact = ?", (fact,))
    return next((reason for (reason,) in reasons if refuse_secrets.holds_secret(reason)), "")


def _convert_revision(revision: lookup.Revision, reason: str, vector: StoredVector | None) -> AuditedText:
    """Build the statement for a fact. Include the vote reason, because forgetting the fact erases that too."""
    fact = revision.fact
    return audit_rules.make_audited_text(
        id=fact.id,
        project=fact.project,
        texts={**dict(refuse_secrets.texts(fact)), "reason of a vote": reason},
        actor=fact.actor,
        since=fact.valid_from,
        until=fact.valid_until,
        recorded_at=fact.recorded_at,
        believed=fact.retired_at is None,
        holds=revision.holds and not is_resolved_false(fact),
        confirmed=fact.revision > 1 or revision.voted,
        apart=revision.apart,
        document=document_names.find_document(fact.key, fact.source),
        is_record=import_marks.is_record_key(fact.key, fact.meta),
        standing=fact.consensus_score,
        vector=vector,
    )


def _read_file_sample(paths: list[str], file_format: str | None, now: str) -> _Sample:
    """Read the first entries of the files. As in the database, only the latest value of each fact key is current."""
    statements: list[AuditedText] = []
    total = 0
    for path in map(Path, paths):
        for item in _read_items(path, file_format):
            total += 1
            if total <= AUDIT_FACTS_MAX:
                statements.append(_convert_item(item, path.name, now))
    begun = sorted((each for each in statements if each.holds and each.key), key=lambda each: each.since)
    latest = {(each.project, each.key): each for each in begun}
    return _Sample(
        [
            each if each.key is None or latest.get((each.project, each.key)) is each else replace(each, holds=False)
            for each in reversed(statements)
        ],
        now,
        total,
    )


def _read_items(path: Path, file_format: str | None) -> Iterator[Item]:
    entries = readers.read(path, file_format or detect(path), name=path.name)
    return (entry for entry in entries if isinstance(entry, Item))


def _convert_item(item: Item, file: str, now: str) -> AuditedText:
    since = item.valid_from or now
    return audit_rules.make_audited_text(
        id=item.where,
        project=f"{file}: {item.project}" if item.project else file,
        texts=dict(refuse_secrets.texts(item)),
        actor=file,
        is_record=item.record_id is not None,
        since=since,
        until=item.valid_until,
        recorded_at=min(since, now),
        holds=since <= now and (item.valid_until is None or item.valid_until > now),
    )


def _build_report(request: AuditFacts, sample: _Sample, findings: list[AuditFinding]) -> AuditReport:
    wanted = [flaw for flaw in findings if not request.kinds or flaw.kind in request.kinds]
    wanted.sort(key=lambda flaw: (flaw.about[0].project, audit_rules.KINDS.index(flaw.kind)))
    suggestions: list[AuditSuggestion] = []
    counts: Counter[tuple[str, Kind]] = Counter()
    listed: Counter[tuple[str, Kind]] = Counter()
    for flaw in wanted:
        place = flaw.about[0].project, flaw.kind
        counts[place] += 1
        if listed[place] < request.limit and (request.kinds or not flaw.is_minor):
            listed[place] += 1
            suggestions.append(_build_suggestion(flaw, commands=not request.paths))
    looked_at: Counter[str] = Counter()
    for each in sample.statements:
        looked_at[each.project] += each.believed
    return AuditReport(
        looked_at=looked_at.total(),
        facts=sample.total,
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
        findings=suggestions,
        next=sample.following,
    )


def _list_removal_commands(statement: AuditedText, flaw: AuditFinding) -> list[str]:
    """List the commands that remove a fact.

    For a fact from a document, suggest editing the document, because the next import would bring the fact back.
    """
    newer = flaw.about[0]
    if flaw.kind == "secret":
        # A retracted fact stays readable in the history, so a secret must be forgotten.
        command = f"cortex forget {shorten_id(statement.id)}"
    elif not statement.holds and statement.since < newer.since:
        # The fact was true until the newer one began, so end it instead of retracting it.
        command = f"cortex revise {shorten_id(statement.id)} --valid-until {newer.since}"
    else:
        command = f"cortex retract {shorten_id(statement.id)}"
    path = statement.document
    # The location of another repository's file is unknown, and a path that contains a secret must not be shown.
    if path is None or ":" in path or credentials.find(path):
        return [command]
    return [command, build_edit_command(path)] if flaw.kind == "secret" else [build_edit_command(path)]


def build_edit_command(path: str) -> str:
    """Build the shell command that opens a document in the editor.

    Agents choose these paths, and some editors run arguments like `+!reboot`, so unusual names get a `./` prefix.
    """
    home = "~/" if path.startswith("~/") else ""
    prefix = "" if home or re.match(r"[\w./]", path) else "./"
    return f"$EDITOR {home}{shlex.quote(prefix + path.removeprefix(home))}"


def _build_suggestion(flaw: AuditFinding, *, commands: bool) -> AuditSuggestion:
    fixes = [command for each in flaw.may_go for command in _list_removal_commands(each, flaw)]
    if flaw.by_code:
        fixes = [f"cortex revise {shorten_id(flaw.about[0].id)} --confirm", *fixes]
    elif flaw.kind == "update":
        later, earlier = flaw.about
        replace_it = f"cortex revise {shorten_id(later.id)} --replaces {shorten_id(earlier.id)}"
        fixes = _list_removal_commands(earlier, flaw) if earlier.document else [replace_it]
    elif flaw.kind == "stale":
        # A +1 vote records that the fact is still true.
        fixes = [f"cortex vote {shorten_id(flaw.about[0].id)} +1", *fixes]
    return AuditSuggestion(
        kind=flaw.kind,
        project=flaw.about[0].project,
        why=flaw.why,
        facts=[Audited(id=each.id, says=each.shown) for each in flaw.about],
        settle=fixes if commands else [],
        either=not flaw.all_go,
    )


async def _add_outdated(
    ctx: Context, findings: list[AuditFinding], statements: Sequence[AuditedText], now: str
) -> list[AuditFinding]:
    """Prepend a finding for each fact whose code changed or is gone. It replaces any finding about that fact's age."""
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
    return [*outdated.values(), *(one for one in findings if one.kind != "stale" or one.about[0].id not in outdated)]
