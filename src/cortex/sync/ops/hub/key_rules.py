"""Permission checks for sync. An API key must not be able to do more through sync than through other routes."""

import itertools
import json
from collections.abc import Iterable, Iterator
from typing import Any

from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.base.sensitive import personal
from cortex.base.subscribed_projects import PREFIX as SUBSCRIBED
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Corrupt, Forbidden, Invalid
from cortex.ledger import checkpoint
from cortex.ledger.mark_entries import ADMITTED, ENTRY_KIND, POLICY_SET
from cortex.memory.erasure.erasure import ADOPTING_ACTOR
from cortex.memory.erasure.erasure_plan import plan_erasure
from cortex.memory.facts import lookup, marks
from cortex.memory.facts.lookup import PROJECT_OF_FACT
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.ops.facts.authors import require_own_text
from cortex.memory.projects import projects
from cortex.memory.state_records import Refusal, SkippableEntry
from cortex.ops.context import Context
from cortex.ops.permissions import Permissions
from cortex.sessions.episodes.model import PATTERN
from cortex.sync.exchange.messages import LogRange, WireLeaf, WireText
from cortex.sync.state import device_policy, devices
from cortex.sync.state.device_policy import DeviceEntry
from cortex.trust.admission import policy

_PROJECT_IF_NOT_ERASED = f"{lookup.PROJECT_OF_FACT} AND f.erased_at IS NULL"

# Devices commit a bulk removal in batches of this size. The last batch may hold a single fact.
FULL_BATCH_FACTS = 250
BATCH_GAP_SECONDS = 60

_ENTRY = (
    "SELECT t.kind, t.batch_n, t.ts FROM ledger_log AS l JOIN transactions AS t ON t.log = l.id"
    " WHERE l.origin = ? AND t.idx = ?"
)
_HAS_TEXT = "SELECT 1 FROM revision WHERE fact_id IN (SELECT value FROM json_each(?)) AND type <> ? LIMIT 1"
_IS_FROM_OTHERS = (
    "SELECT 1 FROM revision AS r JOIN ledger_log AS l ON l.id = r.log"
    " WHERE r.fact_id IN (SELECT value FROM json_each(?)) AND r.retired_at IS NULL"
    " AND l.origin NOT IN (SELECT origin FROM sync_origin WHERE key_name = ?) LIMIT 1"
)


def check_key(grant: Permissions) -> None:
    grant.refuse_token("sync")
    if not grant.allows("write"):
        raise Forbidden(
            f"sync needs the scope 'write', but this API key has {grant.scope!r}", "ask for an API key with that scope"
        )
    if grant.reach.limited:  # This includes every key with read-only projects.
        raise Forbidden(
            "sync copies every project, but this API key is limited to some",
            "ask for an API key for all projects, or use the server directly with --url",
        )


def find_refusals(tx: Tx, ctx: Context, key_name: str, ranges: list[LogRange]) -> dict[str, Refusal]:
    """Find the origins whose new entries this caller may not send, each with the reason."""
    admitted = set(devices.read_record(tx, key_name).admitted)
    refusals = {}
    for part in ranges:
        reviewed = dict(_find_reviewed(tx, ctx, part))
        causes = reviewed | dict(_find_causes(tx, ctx, key_name, part)) | dict(_find_changed_copies(tx, ctx, part))
        fingerprints = {position: devices.fingerprint_entry(part, position) for position in causes}
        refused = [position for position in causes if fingerprints[position] not in admitted]
        if not refused:
            continue
        in_reviewed = [_describe_entry(part, position) for position in refused if position in reviewed]
        more = f" (and {len(refused) - 1} more entries)" if len(refused) > 1 else ""
        effect = "admits the changes without review, and `--skip` undoes them" if in_reviewed else "accepts this"
        refusals[part.origin] = Refusal(
            cause=f"{causes[refused[0]]}{more}; on the hub, `cortex hub admit {key_name}` {effect}",
            entries=[fingerprints[position] for position in refused],
            skippable=list(_find_skippable(tx, ctx, part, sorted(refused))),
            reviewed=in_reviewed,
        )
    return refusals


def claim_origins(tx: Tx, origins: Iterable[str], key_name: str) -> None:
    """Record which API key first sent each new origin.

    The key's name is recorded instead of its id, so that a device keeps its logs when an admin replaces its key.
    """
    tx.executemany(
        "INSERT OR IGNORE INTO sync_origin SELECT ?1, ?2 WHERE NOT EXISTS (SELECT 1 FROM ledger_log WHERE origin = ?1)",
        [(origin, key_name) for origin in origins],
    )


def _find_causes(tx: Tx, ctx: Context, key_name: str, part: LogRange) -> Iterator[tuple[int, str]]:
    grant = ctx.caller.grant
    if grant.allows("admin") and grant.agent is None:
        return  # An unbound admin key could create any other API key anyway.
    size = _read_size(tx, part)
    first_new = max(0, size - part.start)
    # A hub that was restored from a backup accepts its own entries back.
    is_own = _is_signed_by_this_node(ctx, part)
    if size and part.leaves[first_new:] and not _may_extend(tx, key_name, part):
        yield len(part.leaves) - 1, "these entries are not signed by their origin, which belongs to another API key"
    is_trusted = grant.allows("admin") or is_own
    removals = {} if is_trusted else _find_bulk_removals(tx, grant, key_name, part, first_new)
    for position, leaf in enumerate(part.leaves[first_new:], first_new):
        if position in removals:
            yield position, removals[position]
        # The first entry of a log changes no fact, and its actor is the user who created the file.
        if leaf.kind != "origin" and not _is_adopted(leaf):
            try:
                grant.check_agent(leaf.actor)
            except Forbidden as error:
                yield position, f"{error.message} (entry {part.start + position})"
        if leaf.kind == "rename" and not grant.allows("admin") and not _is_own_rename(tx, ctx, key_name, leaf):
            is_ahead = leaf.ts > times.add_seconds(ctx.now(), seconds=limits.CLOCK_STEP_SECONDS)
            why = "with a date in the future" if is_ahead else "a project that others use"
            yield position, f"renaming {str(leaf.subject)[:60]!r}, {why}, needs 'admin'"
        if ctx.settings.store_personal == "refuse" and _has_personal_data(part.texts.get(position)):
            yield position, f"fact {leaf.subject} contains personal data, which `store.personal` refuses; forget it"
        text = part.texts.get(position)
        if not is_own and (_is_admission(leaf) or (text is not None and device_policy.is_proposal(text.meta))):
            yield position, f"only a server records proposals and admissions (entry {part.start + position})"


def _read_size(tx: Tx, part: LogRange) -> int:
    return query_integer(tx, "SELECT ifnull(max(size), 0) FROM ledger_log WHERE origin = ?", (part.origin,))


def _find_reviewed(tx: Tx, ctx: Context, part: LogRange) -> Iterator[tuple[int, str]]:
    """Find the changes to reviewed projects. An admin's device counts too, because its agents only propose."""
    if not policy.has_reviewed(tx) or _is_signed_by_this_node(ctx, part):
        return
    first_new = max(0, _read_size(tx, part) - part.start)

    def is_on_hub(fact_id: str) -> bool:
        return query_value(tx, "SELECT 1 FROM fact WHERE id = ? AND erased_at IS NULL", (fact_id,)) is not None

    reviewed = device_policy.ReviewedProjects(tx, is_on_hub)
    for position, leaf in enumerate(part.leaves[first_new:], first_new):
        subject = str(leaf.subject)
        entry = DeviceEntry(leaf.kind, subject, str(leaf.project), leaf.digest or "", leaf.ts, position in part.texts)
        project = reviewed.find_touched(entry)
        if project is None and leaf.kind == "erase" and is_on_hub(subject):  # the hub erases its other versions too
            project = reviewed.find_among(list(plan_erasure(tx, [subject], EVERYWHERE, ctx.now()).erased))
        if project is not None:
            yield position, f"a device cannot change the reviewed project {project[:60]!r}"


def _find_changed_copies(tx: Tx, ctx: Context, part: LogRange) -> Iterator[tuple[int, str]]:
    """Find the changes to subscribed projects. Only the hub's own subscriptions may write to them.

    The device's own ended subscriptions have left entries too, but no text, and none about the hub's facts.
    """
    first_new = max(0, _read_size(tx, part) - part.start)
    has_copies = query_value(tx, f"SELECT 1 FROM project WHERE name GLOB '{SUBSCRIBED}*'") is not None
    for position, leaf in enumerate(part.leaves[first_new:], first_new):
        names = [str(leaf.project)] if position in part.texts or leaf.kind == "rename" else []
        if leaf.kind == "rename":
            names.append(str(leaf.subject))
        elif has_copies and leaf.kind != "origin":
            is_marking = marks.is_mark(leaf.kind, leaf.subject) and leaf.digest is not None
            fact_id = marks.read_fact_id(bytes.fromhex(leaf.digest or "")) if is_marking else leaf.subject
            names.append(str(query_value(tx, _PROJECT_IF_NOT_ERASED, (fact_id,))))
        copy = next(filter(is_subscribed_project, names), None)
        if copy is not None and not _is_signed_by_this_node(ctx, part):
            yield position, f"a device cannot change the subscribed project {copy[:80]!r}"


def _is_admission(leaf: WireLeaf) -> bool:
    return leaf.kind == ENTRY_KIND and str(leaf.subject).lower().startswith((ADMITTED, POLICY_SET))


def _is_adopted(leaf: WireLeaf) -> bool:
    """Check for an adopted erasure. Its actor is no agent, and it erases less than an ordinary entry."""
    return leaf.kind == "erase" and leaf.actor == ADOPTING_ACTOR and is_user_project(str(leaf.project))


def _find_skippable(tx: Tx, ctx: Context, part: LogRange, refused: list[int]) -> Iterator[SkippableEntry]:
    """Yield the refused entries that can be undone.

    Entries with personal data cannot be, because a skipped text stays in the history. Project merges and records of
    admissions cannot be either.
    """
    bound = times.add_seconds(ctx.now(), seconds=limits.CLOCK_STEP_SECONDS)
    for position in refused:
        leaf = part.leaves[position]
        if ctx.settings.store_personal == "refuse" and _has_personal_data(part.texts.get(position)):
            continue
        if _is_admission(leaf):
            continue
        if leaf.kind == "rename" and (leaf.ts > bound or projects.find_number(tx, str(leaf.project)) is not None):
            continue
        yield _describe_entry(part, position)


def _describe_entry(part: LogRange, position: int) -> SkippableEntry:
    leaf = part.leaves[position]
    target = leaf.rev or leaf.parent or leaf.project
    return SkippableEntry(part.origin, part.start + position, leaf.kind, str(leaf.subject), str(target))


def _may_extend(tx: Tx, key_name: str, part: LogRange) -> bool:
    """Check whether this API key first sent the log, or the log's own key signed the new entries.

    Otherwise any key could fork another node's log by appending to it. The signed root is verified on intake.
    """
    if query_value(tx, "SELECT key_name FROM sync_origin WHERE origin = ?", (part.origin,)) == key_name:
        return True
    return _is_signed(part, str(query_value(tx, "SELECT vkey FROM ledger_log WHERE origin = ?", (part.origin,))))


def _is_signed_by_this_node(ctx: Context, part: LogRange) -> bool:
    try:
        return ctx.node_key.exists() and _is_signed(part, ctx.node_key.load_signer(part.origin).vkey)
    except Invalid:
        return False  # An invalid origin is reported later, on intake.


def _is_signed(part: LogRange, vkey: str) -> bool:
    try:
        return checkpoint.verify(part.note or "", [vkey], origin=part.origin).size == part.start + len(part.leaves)
    except Corrupt, Invalid:
        return False


def _is_own_rename(tx: Tx, ctx: Context, key_name: str, leaf: WireLeaf) -> bool:
    """Check that a rename moves only facts sent with this API key. A future-dated rename would move later facts too."""
    if leaf.ts > times.add_seconds(ctx.now(), seconds=limits.CLOCK_STEP_SECONDS):
        return False
    others = (
        "SELECT 1 FROM ledger_log AS l CROSS JOIN transactions AS t ON t.log = l.id WHERE t.project = ?"
        " AND l.origin NOT IN (SELECT origin FROM sync_origin WHERE key_name = ?) LIMIT 1"
    )
    return query_value(tx, others, (leaf.subject, key_name)) is None


def _has_personal_data(text: WireText | None) -> bool:
    if text is None:
        return False
    fields = (text.content, text.meta, text.source, text.key, text.thread, text.tags, text.type)
    return any(personal.find(field) for field in fields if field)


# A hub requires the `admin` scope for removing many facts or a colleague's, even if a device sends the change. The hub
# enforces this, because a device may run any version. A device also checks it first (`facts/selection.py`), so that it
# does not block its own log.


def _find_bulk_removals(tx: Tx, grant: Permissions, key_name: str, part: LogRange, first_new: int) -> dict[int, str]:
    """Find the entries in a range that need the `admin` scope. Return their positions with the reasons."""
    causes: dict[int, str] = {}
    erased: dict[str | None, str] = {}
    for _, group in itertools.groupby(enumerate(part.leaves[first_new:], first_new), key=lambda item: item[1].batch):
        batch = dict(group)
        earlier = _count_continued(tx, part, min(batch))
        cause = _judge_batch(tx, key_name, batch.values(), earlier) or _judge_authors(tx, grant, batch.values())
        if cause is not None:
            causes |= dict.fromkeys(batch, cause)
            erased |= {leaf.subject: cause for leaf in batch.values() if leaf.kind == "erase"}
    # Also refuse such a fact's earlier revisions. They arrive without text, so accepting them would erase the fact.
    for position in part.gone:
        subject = part.leaves[position].subject if first_new <= position < len(part.leaves) else ""
        if subject in erased and query_value(tx, _HAS_TEXT, (json.dumps([subject]), PATTERN)):
            causes[position] = erased[subject]
    return causes


def _judge_authors(tx: Tx, grant: Permissions, leaves: Iterable[WireLeaf]) -> str | None:
    """Keep a device from erasing more than its API key may erase over REST, where it can also open a user's view."""
    for fact_id in (str(leaf.subject) for leaf in leaves if leaf.kind == "erase"):
        project = str(query_value(tx, PROJECT_OF_FACT, (fact_id,)))
        if is_user_project(project) and grant.reach.includes(project):
            continue
        try:
            require_own_text(tx, grant.erases_only_for, [fact_id])
        except Forbidden as error:
            return error.message
    return None


def _count_continued(tx: Tx, part: LogRange, position: int) -> int:
    """Return the size of the full batch that the entry at `position` continues. Return 0 for a new command."""
    leaf = part.leaves[position]
    before = part.leaves[position - 1]
    row: Any = (before.kind, before.batch_n, before.ts)
    if position == 0:
        row = tx.execute(_ENTRY, (part.origin, part.start - 1)).fetchone()
    if row is None or (row[0], row[1]) != (leaf.kind, FULL_BATCH_FACTS) or not times.is_stored(row[2]):
        return 0
    return FULL_BATCH_FACTS if leaf.ts <= times.add_seconds(row[2], seconds=BATCH_GAP_SECONDS) else 0


def _judge_batch(tx: Tx, key_name: str, leaves: Iterable[WireLeaf], earlier: int) -> str | None:
    leaves = list(leaves)
    erased = [leaf.subject for leaf in leaves if leaf.kind == "erase"]
    # Do not count patterns, since erasing one episode erases them too. Also skip facts that this hub never had.
    if earlier + len(erased) > 1 and query_value(tx, _HAS_TEXT, (json.dumps(erased), PATTERN)):
        return f"erasing {format_count(earlier + len(erased), 'fact')} at once needs 'admin'"
    retracted = [leaf.subject for leaf in leaves if leaf.kind == "retract" and leaf.digest is None]
    # Allow retractions made by an import. Also allow those of the device's own facts, which may predate its hub.
    is_bulk = earlier + len(retracted) > 1 and all(leaf.kind != "import" for leaf in leaves)
    if is_bulk and query_value(tx, _IS_FROM_OTHERS, (json.dumps(retracted), key_name)):
        return f"retracting {format_count(earlier + len(retracted), 'fact')} at once needs 'admin'"
    return None
