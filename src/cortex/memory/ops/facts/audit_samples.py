"""The facts that an audit examines. A database, a server and a file each yield a sample of the same form."""

from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cortex.base import limits
from cortex.db.connect import Tx
from cortex.documents.formats import document_names, readers
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item
from cortex.documents.formats.secret_places import SecretPlaces
from cortex.documents.stored import file_parts
from cortex.memory.anchors import stored
from cortex.memory.audit import audit_rules
from cortex.memory.audit.audit_rules import AuditedText, Kind
from cortex.memory.embed import model_files
from cortex.memory.facts import lookup
from cortex.memory.facts.counts import is_foreign
from cortex.memory.gate import gated
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.scopes import read_scopes
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import vector_store
from cortex.memory.model import get_git_state, is_resolved_false
from cortex.memory.ops.anchor_states import attach_to_all
from cortex.memory.statements.related_pairs import StoredVector
from cortex.ops import refuse_secrets
from cortex.ops.context import Context
from cortex.sessions.kept import captured

# The maximum number of facts that one audit reads from a database, and the number read per transaction.
AUDIT_FACTS_MAX = 20_000
AUDIT_STEP_FACTS = 1_000
# A sample ends early at this size, so that a client accepts it as one response.
_SAMPLE_BYTES_MAX = limits.CLIENT_ANSWER_BYTES_MAX * 3 // 4

_VECTORS = (
    "SELECT e.name, v.codes FROM vector AS v JOIN embedder AS e ON e.id = v.embedder_id"
    f" WHERE v.revision_id = ? AND v.kind = {vector_store.PASSAGE} AND length(v.codes) = e.dimension LIMIT 2"
)


class AuditSample(Struct, frozen=True, kw_only=True):
    """The statements to audit, newest first, and the time of the audit.

    `total` counts all unretracted facts. `following` is the fact after which the next audit continues. `outdated` says
    by fact id how a fact's code changed.
    """

    statements: list[AuditedText]
    now: str
    total: int
    following: str | None = None
    outdated: dict[str, str] = {}


def join_samples(samples: Sequence[AuditSample]) -> AuditSample:
    """Combine samples as if their facts were in one database."""
    if len(samples) == 1:
        return samples[0]
    statements = [each for sample in samples for each in sample.statements]
    statements.sort(key=lambda each: (each.recorded_at, each.id), reverse=True)
    return AuditSample(
        statements=_keep_latest_values(statements),
        now=max(sample.now for sample in samples),
        total=sum(sample.total for sample in samples),
        following=next((sample.following for sample in samples if sample.following), None),
        outdated={fact_id: why for sample in samples for fact_id, why in sample.outdated.items()},
    )


def _keep_latest_values(statements: Sequence[AuditedText]) -> list[AuditedText]:
    """Let only the latest value of each fact key hold, as in a database. `statements` is newest first."""
    begun = sorted((each for each in reversed(statements) if each.holds and each.key), key=lambda each: each.since)
    latest = {(each.project, each.key): each for each in begun}
    return [
        each if each.key is None or latest.get((each.project, each.key)) is each else replace(each, holds=False)
        for each in statements
    ]


async def read_database_sample(
    ctx: Context, filters: Filters, now: str, start: str | None, kinds: Sequence[Kind]
) -> AuditSample:
    """Read the newest facts of a database, or those before the fact `start`."""
    before: int | None = limits.SEQ_MAX
    if start is not None:
        before = await ctx.database.read(partial(find_row, name=start, reach=ctx.reach))
    statements: list[AuditedText] = []
    unretracted: list[str] = []
    size_bytes = 0
    while before is not None and len(unretracted) < AUDIT_FACTS_MAX and size_bytes < _SAMPLE_BYTES_MAX:
        read, before = await ctx.database.read(partial(_read_batch, filters=filters, now=now, before=before))
        statements += read
        unretracted += [each.id for each in read if each.believed]
        size_bytes += len(msgspec.json.encode([each for each in read if each.believed]))
        ctx.progress(len(unretracted), 0, "examining facts")
    total = len(unretracted)
    if before is not None or start is not None:
        # Counting reads every row, so do it only if the audit did not cover all facts.
        total = await ctx.database.read(partial(gated.count, filters=filters))
    return AuditSample(
        statements=statements,
        now=now,
        total=total,
        following=None if before is None else unretracted[-1],
        outdated=await _read_outdated(ctx, filters, statements, now) if "stale" in kinds else {},
    )


async def _read_outdated(ctx: Context, filters: Filters, statements: Sequence[AuditedText], now: str) -> dict[str, str]:
    holding = {each.id for each in statements if each.holds}
    facts = await ctx.database.read(lambda tx: stored.find_anchored(tx, filters, TimeView(now)))
    outdated = {}
    for fact in await attach_to_all(ctx, [fact for fact in facts if fact.id in holding], wait=True):
        if changes := "; ".join(anchor.describe() for anchor in fact.anchors if anchor.is_outdated):
            outdated[fact.id] = f"its code changed: {changes}"
    return outdated


def find_row(tx: Tx, name: str, reach: ProjectAccess) -> int:
    return lookup.find_row_id(tx, lookup.get_current(tx, lookup.resolve(tx, name, reach)))


def _read_batch(tx: Tx, filters: Filters, now: str, before: int) -> tuple[list[AuditedText], int | None]:
    """Read the next batch of statements. Also return the row to continue from, or None at the end."""
    revisions = gated.iter_revisions(tx, filters, TimeView(now), before=before, limit=AUDIT_STEP_FACTS)
    rows = []
    statements = []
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


def _read_vector(tx: Tx, revision: gated.Revision) -> StoredVector | None:
    """Return a revision's vector. It must be a single passage, embedded by a model that supports its language."""
    rows: list[Any] = tx.execute(_VECTORS, (revision.row_id,)).fetchall()
    # The English model gives similar vectors to any two texts in another language.
    if len(rows) != 1 or (rows[0][0] == model_files.ENGLISH.version and is_foreign(revision.fact.content)):
        return None
    return StoredVector(*rows[0])


def _find_secret_vote_reason(tx: Tx, fact: str) -> str:
    reasons: Any = tx.execute("SELECT reason FROM vote_reason WHERE fact = ?", (fact,))
    return next((reason for (reason,) in reasons if refuse_secrets.holds_secret(reason)), "")


def _convert_revision(revision: gated.Revision, reason: str, vector: StoredVector | None) -> AuditedText:
    """Build the statement for a fact. Include the vote reason, because forgetting the fact erases that too."""
    fact = revision.fact
    audited = audit_rules.make_audited_text(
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
        is_record=file_parts.is_record_key(fact.key, fact.meta),
        standing=fact.consensus_score,
        vector=vector,
    )
    file = audited.document or next(iter(file_parts.list_files(fact.meta)), None)
    return replace(
        audited,
        imported_from=file,
        is_lesson=captured.LESSON_TAG in fact.tags,
        scopes=read_scopes(fact),
        git_date=get_git_state(fact.meta).get("date"),
    )


def read_file_sample(paths: list[str], file_format: str | None, now: str) -> AuditSample:
    """Read the first entries of the files."""
    statements: list[AuditedText] = []
    total = 0
    for path in map(Path, paths):
        places = SecretPlaces(path)
        for item in _read_items(path, file_format):
            total += 1
            if total <= AUDIT_FACTS_MAX:
                statements.append(_convert_item(item, path.name, now, places))
    return AuditSample(statements=_keep_latest_values(statements[::-1]), now=now, total=total)


def _read_items(path: Path, file_format: str | None) -> Iterator[Item]:
    entries = readers.read(path, file_format or detect(path), name=path.name)
    return (entry for entry in entries if isinstance(entry, Item))


def _convert_item(item: Item, file: str, now: str, places: SecretPlaces) -> AuditedText:
    since = item.valid_from or now
    return audit_rules.make_audited_text(
        id=item.where,
        project=f"{file}: {item.project}" if item.project else file,
        texts=dict(refuse_secrets.texts(item)),
        stored_project=item.project,
        actor=file,
        is_record=item.record_id is not None,
        since=since,
        until=item.valid_until,
        recorded_at=min(since, now),
        holds=since <= now and (item.valid_until is None or item.valid_until > now),
        locate=partial(places.locate, item),
    )
