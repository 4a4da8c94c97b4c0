"""The restore step that reapplies the revocations, retractions and erasures made since the backup.

The backup is the schema `main`, and the database that it replaces is attached as `replaced`. Each step succeeds or
fails independently, so that the readable parts of a damaged database are still used.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import apsw
from msgspec import Meta, Struct, structs

from cortex.app import get_default_actor
from cortex.base import ids, times
from cortex.base.system import random_bytes
from cortex.db.connect import Tx, connect, query_integer, query_value
from cortex.errors import CortexError
from cortex.ledger import chain, checkpoint_signing
from cortex.ledger.node_key import NodeKey
from cortex.memory import change_order, change_versions, erasure, lookup, projects
from cortex.memory.changes import bulk_erase, facts
from cortex.memory.model import Fact, RevisionContent
from cortex.ops import fields, journal
from cortex.ops.agents import signing
from cortex.ops.node import restore_diff
from cortex.ops.node_state import hub_state
from cortex.ops.private import moving
from cortex.ops.sync import hub
from cortex.retrieval.index import full_text
from cortex.settings import Settings
from cortex.votes import checkpoint_signing as votes_signing
from cortex.votes import events
from cortex.votes import log as logs
from cortex.votes.events import Event, KeyChanged, TrustSet
from cortex.votes.keys.keyring import sign


class CarriedChange(Struct, frozen=True):
    """A revocation, retraction or erasure from the replaced database that still applies after the restore."""

    kind: Annotated[str, Meta(description="api_key, trust, key, forget, retract, end or hub.")]
    subject: str
    what: str


HUB_UNSET = CarriedChange("hub", "hub", "the backup's hub stays unset; run `cortex hub set URL` to reconnect")


class Dropped(Struct, frozen=True, kw_only=True):
    """Counts of the data that the replaced database had and the backup lacks."""

    facts: int = 0
    revisions: Annotated[int, Meta(description="Newer revisions of facts that the backup has.")] = 0
    unsynced_facts: Annotated[int, Meta(description="New, revised or retracted facts that the hub never received.")] = 0
    api_keys: int = 0


class CarryOver:
    """Applies the replaced database's changes to a copy of the backup, and records them for the report."""

    def __init__(self, settings: Settings, *, restore_forgotten: bool, shared: Path | None = None) -> None:
        """When restoring a private database, pass the shared database of the same backup as `shared`."""
        self._shared = shared
        self._settings, self.restore_forgotten = settings, restore_forgotten
        self.changes: list[CarriedChange] = []
        self.dropped: Dropped | None = Dropped()
        # Each warning explains why the restore has, or may have, brought back revoked or forgotten data.
        self.warnings: list[str] = []
        self.problems: list[str] = []
        self.votes_origin: str | None = None

    def apply(self, tx: Tx, replaced: Path) -> None:
        """Apply the changes to the backup's copy `tx`. The database `replaced` is only read."""
        self.changes, self.warnings, self.problems, self.dropped = [], [], [], None
        self.votes_origin = log.origin if (log := logs.read_state(tx)) else None
        steps: dict[str, Callable[[Tx], Iterator[CarriedChange]]] = {"revoked API keys": _revoke_api_keys}
        steps["revoked agents"] = self._revoke_agents
        steps["the hub"] = self._unset_hub
        if not self.restore_forgotten:
            steps |= {"forgotten facts": self._erase_facts, "retracted facts": self._retract_facts}
        try:
            restore_diff.attach_replaced(tx, replaced)
        except apsw.Error:
            self._warn_of_api_keys(tx)
            return
        moved: dict[str, list[Fact]] = {}
        self._try_step(tx, "facts that became private", lambda: moved.update(self._repeat_moves(tx)))
        self._try_step(tx, "the count of newer facts", partial(self._count_dropped, tx, moved))
        for name, step in steps.items():
            if not self._try_step(tx, name, partial(self._collect_changes, step, tx)) and step is _revoke_api_keys:
                self._warn_of_api_keys(tx)
        tx.execute("COMMIT")

    def _collect_changes(self, step: Callable[[Tx], Iterator[CarriedChange]], tx: Tx) -> None:
        self.changes += list(step(tx))

    def _try_step(self, tx: Tx, name: str, step: Callable[[], None]) -> bool:
        try:
            with tx:
                step()
        except (apsw.CorruptError, apsw.NotADBError, apsw.SQLError, UnicodeDecodeError, CortexError) as error:
            self.problems.append(f"cannot carry over {name} from the replaced database: {error}")
            return False
        return True

    def _warn_of_api_keys(self, tx: Tx) -> None:
        if names := [str(name) for (name,) in tx.execute("SELECT name FROM main.api_key WHERE revoked_at IS NULL")]:
            self.warnings.append(
                f"cannot tell whether these API keys were revoked since the backup: {', '.join(names)};"
                " check them, and run `cortex key revoke NAME`"
            )

    def _repeat_moves(self, tx: Tx) -> dict[str, list[Fact]]:
        """Copy the facts that became private after the backup into the private database.

        The restore erases them from the shared database, so they would otherwise be lost.
        """
        if self._shared is None:
            return {}
        newer = tx.execute("SELECT id FROM replaced.fact EXCEPT SELECT id FROM main.fact").fetchall()
        with closing(connect(self._shared, busy_timeout_ms=self._settings.busy_timeout_ms)) as shared:
            histories = {str(one): history for (one,) in newer if (history := lookup.read_history(shared, str(one)))}
        if steps := moving.list_steps(histories, get_default_actor(self._settings), random_bytes.take_random_block):
            self._record_change(tx, moving.FactsCopied(actor=steps[0].actor, at=steps[0].at, steps=steps).apply)
        return histories

    def _count_dropped(self, tx: Tx, moved: dict[str, list[Fact]]) -> None:
        # Imported here because only a restore over an existing database needs it.
        from cortex.ledger.exchange.heads import parse_size

        info: Any = query_value(tx, "SELECT value ->> '$.have' FROM replaced.hub_state WHERE name = 'info'")
        heads: Any = tx.execute("SELECT key, value FROM json_each(?)", (info or "{}",)).fetchall()
        sent = {origin: parse_size(head) for origin, head in heads}
        is_device = info is not None or self._settings.hub_file.exists()
        rows: Any = tx.execute(
            "SELECT o.fact_id, l.origin, o.idx, EXISTS (SELECT 1 FROM main.fact WHERE id = o.fact_id), o.number"
            " FROM replaced.revision AS o JOIN replaced.ledger_log AS l ON l.id = o.log"
            " WHERE NOT EXISTS (SELECT 1 FROM main.revision WHERE rev = o.rev)"
        ).fetchall()
        rows = [row[:-1] for row in rows if row[-1] > len(moved.get(row[0], ()))]
        retractions: Any = tx.execute(
            "SELECT o.fact_id, l.origin, o.retired_idx FROM replaced.revision AS o"
            " JOIN replaced.ledger_log AS l ON l.id = o.retired_log WHERE o.fact_id NOT IN (SELECT id FROM main.fact)"
        ).fetchall()
        unsynced = {fact for fact, origin, idx, *_ in rows + retractions if idx >= sent.get(origin, 0)}
        keys = (
            "SELECT count(*) FROM replaced.api_key WHERE revoked_at IS NULL AND id NOT IN (SELECT id FROM main.api_key)"
        )
        self.dropped = Dropped(
            facts=len({fact for fact, _, _, known in rows if not known}),
            revisions=sum(known for *_, known in rows),
            unsynced_facts=len(unsynced) if is_device else 0,
            api_keys=query_integer(tx, keys),
        )

    def _revoke_agents(self, tx: Tx) -> Iterator[CarriedChange]:
        """Reapply agent revocations, if the admin key is available.

        A cluster member skips this step, because it receives these events from the other members.
        """
        log = logs.read_state(tx)
        if log is None or journal.read_ordering(tx) != "local" or votes_signing.read_checkpoint_state(tx).restored:
            return
        admin = signing.find_usable_admin_key(self._settings, log)
        if admin is None:
            return
        for public, old in restore_diff.list_revocations(tx):
            at = times.now()
            common: dict[str, Any] = {"at": at, "id": ids.uuid7(times.to_micros(at)), "log": log.origin}
            event: Event
            if public is not None:
                event = KeyChanged(
                    agent=old.agent, by=admin.public, custody=None, key=public, op="revoke", projects=None,
                    v=events.VERSION, **common,
                )  # fmt: skip
                yield CarriedChange("key", old.agent, f"the key {public[:16]}… of agent {old.agent} stays revoked")
            else:
                assert isinstance(old, TrustSet), "only a trust change has no public key"
                event = structs.replace(old, key=admin.public, **common)
                yield CarriedChange("trust", old.agent, f"agent {old.agent} stays {old.trust}")
            journal.EventsOrdered(at=at, events=(sign(event, admin),)).apply(tx, log)

    def _unset_hub(self, tx: Tx) -> Iterator[CarriedChange]:
        if hub_state.read_info(tx) is not None and not self._settings.hub_file.exists():
            hub.forget_hub(tx)
            yield HUB_UNSET

    def _erase_facts(self, tx: Tx) -> Iterator[CarriedChange]:
        if tx.table_exists("replaced", "forgotten_part"):
            tx.execute("INSERT OR IGNORE INTO main.forgotten_part SELECT * FROM replaced.forgotten_part")
        rows: Any = tx.execute(
            "SELECT o.id FROM replaced.fact AS o CROSS JOIN main.fact AS n ON n.id = o.id"
            " WHERE o.erased_at IS NOT NULL AND n.erased_at IS NULL ORDER BY o.id"
        )
        erased = [fact_id for (fact_id,) in rows]
        erased += _add_forgotten_ids(tx)
        bulk_erase.drop_segments(tx, erased)
        for fact_id in erased:
            self._record_change(tx, partial(facts.erase, fact_id=fact_id))
            yield CarriedChange("forget", fact_id, f"fact {fact_id} stays forgotten")
        if erased:
            hub_state.drop_forgotten(tx)
            full_text.sweep_leftovers(tx)
            erasure.mark_scrubbed(tx, erased, times.now())

    def _retract_facts(self, tx: Tx) -> Iterator[CarriedChange]:
        """Reapply retractions, and end the facts that ended after the backup, such as a deleted document's sections."""
        rows: Any = tx.execute(
            "SELECT n.fact_id, o.retired_at, o.valid_until FROM main.revision AS n CROSS JOIN replaced.revision AS o"
            " ON o.fact_id = n.fact_id"
            " AND o.number = (SELECT max(number) FROM replaced.revision WHERE fact_id = n.fact_id)"
            " WHERE n.retired_at IS NULL AND (o.retired_at IS NOT NULL OR o.valid_until <= ? AND n.valid_until IS NULL"
            " AND o.valid_until > n.valid_from AND o.recorded_at > n.recorded_at)",
            (times.now(),),
        ).fetchall()
        for fact_id, retired_at, valid_until in rows:
            if retired_at is not None:
                self._record_change(tx, partial(facts.retract, fact_id=fact_id, if_revision=None))
                yield CarriedChange("retract", fact_id, f"fact {fact_id} stays retracted")
                continue
            fact = structs.replace(lookup.get_current(tx, fact_id), valid_until=valid_until)
            new = RevisionContent(
                id=fact_id,
                project=fact.project,
                **fields.as_stored(fact),
                salt=random_bytes.take_random_block(),
                dated=True,
            )
            self._record_change(tx, partial(facts.revise, new=new, if_revision=None))
            yield CarriedChange("end", fact_id, f"fact {fact_id} stays ended")

    def _record_change(self, tx: Tx, change: Callable[[Tx, chain.LogAppender], object]) -> None:
        at, actor = times.now(), get_default_actor(self._settings)
        key = NodeKey(self._settings.node_key_path)
        log = chain.LogAppender(checkpoint_signing.ensure_log(tx, key, at=at, actor=actor))
        log.begin(at, actor)
        change(tx, log)
        log.end()
        change_versions.mark_changed(tx, {entry.project for entry in log.entries if entry.project})
        state = log.flush(tx)
        if change_order.is_merged(tx):
            # Imported here because a standalone database never needs it.
            from cortex.memory.replication.settle import settle_own_entries

            settle_own_entries(tx, state.id, log.opened.size)


def _add_forgotten_ids(tx: Tx) -> list[str]:
    """Add the ids of forgotten facts that the backup lacks.

    Once these ids are marked as erased, neither a newer backup nor a peer can bring the facts back.
    """
    rows: Any = tx.execute(
        "SELECT o.id, p.name FROM replaced.fact AS o JOIN replaced.project AS p ON p.id = o.project_id"
        " WHERE o.erased_at IS NOT NULL AND o.id NOT IN (SELECT id FROM main.fact) ORDER BY o.id"
    ).fetchall()
    for fact_id, project in rows:
        tx.execute(facts.INSERT_FACT, (fact_id, projects.find_or_create(tx, project)))
    return [fact_id for fact_id, _ in rows]


def _revoke_api_keys(tx: Tx) -> Iterator[CarriedChange]:
    """Reapply API key revocations.

    Revoked keys that the backup lacks are copied too, so that restoring a newer backup cannot reactivate them.
    """
    columns = "id, name, hash, scope, projects, agent, per_minute, created_at, created_by, revoked_at"
    revoked: Any = tx.execute(
        "UPDATE main.api_key AS n SET revoked_at = o.revoked_at FROM replaced.api_key AS o"
        " WHERE o.hash = n.hash AND o.revoked_at IS NOT NULL AND n.revoked_at IS NULL RETURNING name"
    ).fetchall()
    tx.execute(
        f"INSERT OR IGNORE INTO main.api_key ({columns})"
        f" SELECT {columns} FROM replaced.api_key WHERE revoked_at NOT NULL"
    )
    if query_value(tx, "SELECT 1 FROM pragma_table_info('api_key', 'replaced') WHERE name = 'expires_at'"):
        tx.execute(
            "UPDATE main.api_key AS n SET expires_at = o.expires_at FROM replaced.api_key AS o"
            " WHERE o.hash = n.hash AND o.expires_at < coalesce(n.expires_at, '~')"
        )
    return (CarriedChange("api_key", name, f"the API key {name} stays revoked") for (name,) in revoked)
