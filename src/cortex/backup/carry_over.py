"""The restore steps that reapply the revocations, policies, retractions and erasures made since the backup.

The backup is the schema `main`, and the readable content of the database that it replaces is attached as `replaced`.
`later_changes` decides which changes to facts still apply.
"""

import shlex
from collections.abc import Callable, Iterator
from functools import partial
from itertools import batched
from typing import Annotated, Any

from msgspec import Meta, Struct, structs

from cortex.admin import restore_diff
from cortex.app import get_default_actor
from cortex.backup.corrections import Corrections
from cortex.backup.later_changes import LaterChanges, Removal
from cortex.backup.sides import Side, map_retraction_times, read_version, select_ids
from cortex.backup.staged_writes import CarriedChange, find_admin_key, record_change, record_event, rotate_admin_key
from cortex.base import ids, limits, times
from cortex.base.plurals import format_count
from cortex.base.system import random_bytes
from cortex.base.user_projects import is_user_project
from cortex.db import separators
from cortex.db.connect import Tx, query_value
from cortex.documents.entries import statements
from cortex.documents.imports.import_changes import FileChangesImported, ImportedChange
from cortex.documents.notes.changes import find_note_text
from cortex.documents.stored import team
from cortex.documents.stored.import_runs import ImportRun
from cortex.errors import CortexError
from cortex.ledger import chain
from cortex.ledger.mark_entries import REWOUND
from cortex.ledger.node_key import NodeKey
from cortex.memory.changes import bulk_erase, bulk_insert, facts
from cortex.memory.erasure import erased_users, erasure, forgotten_lines, withdrawal_records
from cortex.memory.facts import lookup, marks
from cortex.memory.facts.application_data import HIDDEN_PREFIX, PROGRESS_TYPE
from cortex.memory.gate import includes
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.messages.rules import KEEP_RECORD_PREFIX, KEPT, add_flag
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts.commands import open_spares, withdraw_learned
from cortex.memory.ops.facts.replacing import record_again
from cortex.memory.ops.private import moving, undone_shares
from cortex.memory.projects import projects
from cortex.memory.projects.projects import IN_USE, list_renames
from cortex.memory.state_records import (
    CARRIED_DISMISSALS,
    DROPPED_RETRACTIONS,
    FACT_ORIGINS,
    HUB_INFO,
    KEEPS_USER,
    LEARN_RUNS,
    READ_TURNS,
    UNDONE_REPLACEMENTS,
    UNDONE_SHARES,
    UNSYNCED_RESTORE,
    CarriedDismissal,
    IncludeRule,
    carry_records,
)
from cortex.memory.versions import dismissals, histories, replacements
from cortex.ops import fields, journal
from cortex.sessions.kept import captured, hidden_turns, kept_sessions
from cortex.sessions.learned.messages import list_learned_ids, list_needed_spares, map_learned
from cortex.sessions.learned.records import revert_run
from cortex.sessions.ops import kept_turns
from cortex.settings import Settings
from cortex.settings.project_detection import USER
from cortex.sync.ops.hub import hub
from cortex.sync.state import hub_state
from cortex.trust.access.api_key_records import has_key_holders, merge_scope, read_records
from cortex.trust.admission import policy
from cortex.trust.admission.policy import AdmissionRule
from cortex.trust.admission.writers import name_admitter
from cortex.trust.ops.admission.project_policy import write_policy_mark
from cortex.trust.ops.people.roles import SCOPE_ROLES
from cortex.trust.votes import events
from cortex.trust.votes import log as logs
from cortex.trust.votes.events import AdminRotated, Event, KeyChanged, TrustSet

_REPLACED_KEYS = "replaced.api_key WHERE id NOT IN (SELECT id FROM replaced.oauth_grant)"
_DROPPED_KEYS = f"SELECT name FROM {_REPLACED_KEYS} AND revoked_at IS NULL AND id NOT IN (SELECT id FROM main.api_key)"
_LATER_REVISION = (
    "SELECT 1 FROM replaced.transactions AS o WHERE o.kind = 'revise' AND o.subject IN (SELECT id FROM main.fact)"
    " AND o.rev NOT IN (SELECT rev FROM main.transactions WHERE subject = o.subject AND rev IS NOT NULL)"
)
_NEWER_RETRACTION = (
    "SELECT 1 FROM replaced.revision WHERE fact_id NOT IN (SELECT id FROM main.fact) GROUP BY fact_id"
    " HAVING count(retired_at) = count(*)"
)
_NEWER_MESSAGE_RECORDS = (
    "SELECT DISTINCT r.fact_id FROM replaced.revision AS r JOIN replaced.project AS p ON p.id = r.project_id"
    f" WHERE r.type = '{PROGRESS_TYPE}' AND (r.key GLOB '{KEEP_RECORD_PREFIX}*' OR r.key GLOB '{HIDDEN_PREFIX}*')"
    " AND r.fact_id NOT IN (SELECT id FROM main.fact)"
)
_REVISED_AND_ERASED = f"{_LATER_REVISION} AND o.subject IN (SELECT id FROM replaced.fact WHERE erased_at IS NOT NULL)"
_NEWER_RETRACTION_IN_LEDGER = (
    "SELECT 1 FROM replaced.transactions WHERE kind = 'retract' AND subject NOT IN (SELECT id FROM main.fact)"
)


HUB_UNSET = CarriedChange("hub", "hub", "the backup's hub stays unset; run `cortex hub set URL` to reconnect")

UNKNOWN_POLICY = (
    "cannot tell whether projects became reviewed since the backup; check `cortex projects`, and run"
    " `cortex project set`"
)


class Dropped(Struct, frozen=True, kw_only=True):
    """Counts of the data that the replaced database had and the backup lacks."""

    facts: int = 0
    revisions: Annotated[int, Meta(description="Newer revisions of facts that the backup has.")] = 0
    unsynced_facts: Annotated[int, Meta(description="New, revised or retracted facts that the hub never received.")] = 0
    api_keys: int = 0


class CarryOver:
    """Applies the replaced database's changes to a copy of the backup, and records them for the report."""

    def __init__(self, settings: Settings, tx: Tx, later: LaterChanges, side: Side) -> None:
        self._settings = settings
        self._tx = tx
        self._later = later
        self._side = side
        # These are read before either copy changes.
        self._former_projects = later.former_projects
        self._kept_renames = later.kept_private_renames
        self._moved: dict[str, list[Fact]] = {}
        self._erasures: list[str] = []
        self._removals: list[Removal] = []
        self._retraction_times: dict[str, str] = {}
        self._halves: list[str] = []
        self._corrections: Corrections | None = None
        self._dismissed: list[str] = []
        self._unrecorded_shares: list[Fact] = []
        self.changes: list[CarriedChange] = []
        self.dropped: Dropped | None = Dropped()
        # Each warning explains why the restore has, or may have, brought back revoked or forgotten data.
        self.warnings: list[str] = []
        self.problems: list[str] = []
        self.notes: list[str] = []

    def repeat_moves(self) -> None:
        """Copy the facts that became private after the backup into the private database, and keep `user` private.

        The restore erases them from the shared database, so they would otherwise be lost.
        """
        shared = self._later.shared.backup
        if shared is not None:
            self._moved = {one: lookup.read_history(shared, one) for one in self._later.list_moved()}
        if steps := moving.list_steps(self._moved, get_default_actor(self._settings), random_bytes.take_random_block):
            self._record_change(self._tx, moving.FactsCopied(actor=steps[0].actor, at=steps[0].at, steps=steps).apply)
        is_unknown = self._side.current is None or "node_state" in self._side.lost
        if is_unknown and any(history[-1].project == USER for history in self._moved.values()):
            KEEPS_USER.write(self._tx, value=True)

    def decide_changes(self) -> None:
        """Choose the changes to facts. Call this for both databases before `apply` changes either."""
        self._erasures = self._later.list_erasures(self._side)
        erased = set(self._erasures)
        self._retraction_times = self._side.retraction_times
        removals = self._skip_undone(self._later.list_removals(self._side))
        self._removals = [removal for removal in removals if removal.fact_id not in erased]
        self._decide_corrections()
        self._halves = self._later.list_other_halves(self._side, self._removals)
        self._dismissed = self._side.list_dismissed_entries()
        if self._side is self._later.shared:
            self._dismissed += sorted(self._later.dismissed_shares.difference(self._dismissed))
            self._warn_of_split_projects()
        else:
            self._unrecorded_shares = self._later.list_unrecorded_shares()
        self._warn_of_lost_decisions()
        self._warn_of_lost_episodes()
        if stranded := self._later.list_stranded(self._side):
            self.warnings.append(
                f"{format_count(len(stranded), 'fact')} of the backup had been shared or replaced, and what followed"
                f" was lost with {self._settings.db}; restore again without --only to get the backup's facts back"
            )

    def _skip_undone(self, removals: list[Removal]) -> list[Removal]:
        undone = self._side.undone_in_backup
        return [removal for removal in removals if removal.until is not None or removal.fact_id not in undone]

    def _decide_corrections(self) -> None:
        side = self._side
        if side is self._later.private or not side.is_for_team or side.is_gone or side.lost & {"revision", "project"}:
            return
        # A sync brings these the corrections. A copy would outrank the ones that other nodes have made since.
        if self._settings.hub_file.exists() or journal.read_ordering(self._tx) != "local":
            return
        removed = {*self._erasures, *(removal.fact_id for removal in self._removals)}
        self._corrections = Corrections(self._settings, self._later, removed)
        self._removals = [removal for removal in self._removals if removal.fact_id not in self._corrections.kept]
        self._removals += self._skip_undone(self._corrections.retractions)
        self._later.keep_shared(self._corrections.kept)

    def apply(self, *, has_hub: bool, restore_forgotten: bool) -> None:
        """Change the backup's copy. `has_hub` says whether this machine has a hub after the restore."""
        tx = self._tx
        if self._side is self._later.private:
            self._repeat_renames(tx)
        elif has_hub:
            UNSYNCED_RESTORE.write(tx, times.now())
        if self._side.current is not None:
            self.changes += self._keep_other_halves(tx)
            self._count_dropped(tx, self._moved)
            self._keep_team_links(tx, self._side.current)
            self.changes += _revoke_api_keys(tx)
            self.changes += _keep_roles(tx, self._side.current)
            carry_records(self._side.current, tx)
            tx.execute("INSERT OR REPLACE INTO main.learn_day SELECT * FROM replaced.learn_day")  # it refunds nothing
            self._carry_agent_revocations(tx)
            self._warn_of_lost_revocations()
            if not has_hub and HUB_INFO.read(tx) is not None:
                hub.forget_hub(tx)
                self.changes.append(HUB_UNSET)
            self._keep_policy(tx)
            if not self._side.is_other_memory and marks.is_in_use(self._side.current, REWOUND):
                self._record_change(tx, partial(hidden_turns.carry_marks, replaced=self._side.current))
        if not restore_forgotten:
            self._flag_kept_facts(tx)
            self._copy_message_records(tx)
            leaving = [*self._erasures, *(removal.fact_id for removal in self._removals if removal.until is None)]
            if list_needed_spares(tx, leaving, leaving):
                self._record_change(tx, partial(open_spares, fact_ids=leaving, leaving=leaving))
            self.changes += self._erase_facts(tx)
            self._mark_erased_users(tx)
            self.changes += [self._remove_fact(tx, removal) for removal in self._removals]
            if retracted := [lookup.get_current(tx, one.fact_id) for one in self._removals if one.until is None]:
                self._record_change(tx, partial(withdraw_learned, changed=retracted))
            if self._corrections is not None:
                self.changes += self._corrections.apply(skipped={*self._halves, *self._erasures})
                self.notes += self._corrections.describe_undone()
            for fact_id in self._dismissed:
                self._keep_dismissed_entry(tx, fact_id)
            for fact in self._unrecorded_shares:
                self._record_share(tx, fact)
            self._keep_dismissals(tx, has_hub=has_hub)
        self._record_undone_shares(tx)

    def _keep_policy(self, tx: Tx) -> None:
        """Keep the later rules. If they make a project reviewed, whoever restores admits the backup's facts."""
        before = _list_reviewed(tx)
        for rule in _carry_rules(tx, self._side):
            what = f"{rule.pattern} stays {rule.admit}"
            if rule.admit == "reviewed":
                what += "; its facts in the backup are admitted, except for the proposals"
            self.changes.append(CarriedChange("policy", rule.pattern, what))
        for project in sorted(before ^ _list_reviewed(tx)):
            actor = name_admitter("maintainer", None, None)
            self._record_change(tx, partial(write_policy_mark, project=project), actor=actor)
        for include in _carry_includes(tx, self._side):
            verb = "still includes" if include.is_included else "no longer includes"
            self.changes.append(CarriedChange("policy", include.pattern, f"{include.pattern} {verb} {include.project}"))
        if "admission_policy" in self._side.lost and self._side is self._later.shared and has_key_holders(tx):
            self.warnings.append(UNKNOWN_POLICY)

    def _flag_kept_facts(self, tx: Tx) -> None:
        """Flag the facts that outlived their messages again. A peer would otherwise erase them."""
        for fact_id in list_learned_ids(tx, self._erasures):
            fact = lookup.get_current(tx, fact_id)
            later = read_version(self._side.current, fact_id)
            if later and fact.retired_at is None and (thread := later.read_meta(KEPT)):
                self._record_change(tx, partial(record_again, fact=add_flag(fact, KEPT, value=thread)))

    def _copy_message_records(self, tx: Tx) -> None:
        """Copy the newer records of erased and hidden messages. A keep record covers the facts that have no flag."""
        side = self._side
        if side.current is None or side.is_other_memory:
            return
        for record_id in select_ids(tx, _NEWER_MESSAGE_RECORDS):
            record = self._adapt_copy(tx, lookup.get_current(side.current, record_id))
            self._record_change(tx, partial(bulk_insert.insert_unchecked, new=_build_revision(record)))

    def _keep_dismissals(self, tx: Tx, *, has_hub: bool) -> None:
        """Keep what `cortex learn` must know when it reads the turns since the backup again."""
        side = self._side
        now = compute_effective_now(tx, times.now())
        is_on_hub = has_hub and side is self._later.shared
        tables = {"fact", "revision", "project", "learn_origin", "carried_dismissal", "node_state"}
        if not is_on_hub and (side.is_gone or side.lost & tables):
            dismissals.record_unknown(tx, now)
        if side.current is None:
            return
        dismissals.carry_dismissals(side.current, tx, self._former_projects, now)
        self._keep_retraction_times(tx, now)
        for fact_id, origin in FACT_ORIGINS.read_all(side.current).items():
            if FACT_ORIGINS.read(tx, fact_id) is None:
                FACT_ORIGINS.write(tx, fact_id, structs.replace(origin, run=""))
        # The facts of an undone run stay erased, so its turns must not count as read. Nor may a daily run repeat it.
        for run in LEARN_RUNS.read_all(side.current).values():
            if run.is_undone:
                revert_run(tx, run)
        for turn_id, turn in READ_TURNS.read_all(side.current).items():
            if turn.state == "undone":
                READ_TURNS.write(tx, turn_id, turn)

    def _keep_retraction_times(self, tx: Tx, now: str) -> None:
        """Record when each retraction was decided. The next restore compares that time with its backup's undos."""
        for fact_id, recorded in map_retraction_times(tx).items():
            decided = self._retraction_times.get(fact_id, recorded)
            version = read_version(tx, fact_id)
            if decided != recorded and version is not None:
                CARRIED_DISMISSALS.write(tx, fact_id, CarriedDismissal(version.read_project(tx), decided, now))

    def _repeat_renames(self, tx: Tx) -> None:
        """Repeat renames, but not a merge of two projects, which only a restore can undo."""
        for old, new in self._kept_renames:
            if projects.find_number(tx, old) is not None and projects.find_number(tx, new) is None:
                self._record_change(tx, partial(projects.rename, old=old, new=new))

    def _warn_of_split_projects(self) -> None:
        """Report a rename that is undone only for the shared facts."""
        private = self._later.private
        if private.is_restored or private.current is None:
            return
        for new, old in self._former_projects.items():
            if projects.has_facts(private.current, new):
                command = shlex.join(["cortex", "project", "rename", new, old, "--join"])
                self.warnings.append(
                    f"the project {new!r} is named {old!r} again, except for its private facts, which were not"
                    f" restored; to move them, run `{command}`"
                )

    def _keep_team_links(self, tx: Tx, current: Tx) -> None:
        """Link the facts that were shared through git since the backup. Their files exist whatever is restored."""
        for project in select_ids(current, "SELECT name FROM project"):
            for shared_id, (file_id, revision) in team.read_links(current, project).items():
                fact_id = shared_id if self._side.survives(shared_id) else self._side.find_returning(shared_id)
                if fact_id is None or team.is_team_fact(tx, fact_id):
                    continue
                fact = lookup.get_current(tx, fact_id)
                number = min(revision, fact.revision) if fact_id == shared_id else fact.revision
                link = partial(team.write_link, fact_id=fact_id, project=fact.project, file_id=file_id)
                self._record_change(tx, partial(link, revision=number))

    def _record_undone_shares(self, tx: Tx) -> None:
        later = self._later
        if self._side is later.private:
            if self._side.current is not None:
                undone_shares.set_hashes_aside(self._side.current, tx, later.unshared)
            return
        if later.private.is_restored:
            for private_id in later.unshared:
                UNDONE_SHARES.write(tx, (private_id, later.shares[private_id]), times.now())
        for private_id, shared_id in later.map_undone_replacements().items():
            UNDONE_REPLACEMENTS.write(tx, (private_id, shared_id), times.now())

    def _carry_agent_revocations(self, tx: Tx) -> None:
        try:
            with tx:
                self.changes += list(self._revoke_agents(tx))
        except CortexError as error:  # The comparison that follows lists the revocations to repeat.
            self.problems.append(f"cannot carry over revoked agents from the replaced database: {error}")

    def _warn_of_lost_revocations(self) -> None:
        lost = self._side.lost
        names = [str(name) for (name,) in self._tx.execute("SELECT name FROM main.api_key WHERE revoked_at IS NULL")]
        if names and "api_key" in lost:
            self.warnings.append(
                f"cannot tell whether these API keys were revoked since the backup: {', '.join(names)};"
                " check them, and run `cortex key revoke NAME`"
            )
        if lost & {"vote_log", "vote_ledger", "vote_key"} and logs.read_state(self._tx) is not None:
            self.warnings.append(
                "cannot tell whether agents or their keys were revoked since the backup; check `cortex agent list`"
            )

    def _warn_of_lost_decisions(self) -> None:
        """Warn if a damaged table may have held a decision that no other table records."""
        side = self._side
        unknown = []
        if side.is_unreadable:
            unknown.append("facts were forgotten")
        lacks_details = side.lost & {"transactions", "project"}
        if lacks_details and ("revision" in side.lost or query_value(self._tx, _NEWER_RETRACTION)):
            unknown.append("facts were retracted")
        elif "revision" in side.lost and query_value(self._tx, _LATER_REVISION):
            unknown.append("revised facts were ended")
        elif "revision" in side.lost and query_value(self._tx, _NEWER_RETRACTION_IN_LEDGER):
            unknown.append("new entries of files were retracted")
        if "forgotten_part" in side.lost and not self._has_erased_texts():
            unknown.append("lines of imported files were forgotten")
        self.warnings += [
            f"cannot tell which {what} since the backup, because {self._settings.db} was damaged; they may be back"
            for what in unknown
        ]
        if side is self._later.private and self._erasures and self._later.may_lack_share_links:
            self.warnings.append(
                f"cannot tell which private facts were shared since the backup, because {self._settings.db} was"
                " damaged; when you forget a private fact, search for a shared version and forget that too"
            )
        keeps_facts = self._halves or (self._corrections and self._corrections.kept)
        if keeps_facts and "transactions" in side.lost:
            self.warnings.append(
                f"cannot tell which of the kept facts were pinned, because {self._settings.db} was damaged;"
                " pin them again with `cortex pin ID`"
            )
        if doubtful := [one for one in self._later.doubtful.difference(self._erasures) if side.survives(one)]:
            self.warnings.append(
                f"restored {format_count(len(doubtful), 'fact')} that may have been forgotten instead of made"
                " private; check `cortex list --project user` and `cortex episode list`"
            )

    def _warn_of_lost_episodes(self) -> None:
        """Forgetting a lesson erases the episode that quotes it, and stores a copy, which the damage may have hit."""
        if "revision" not in self._side.lost:
            return
        erased = filter(None, (read_version(self._side.backup, fact_id) for fact_id in self._erasures))
        if episodes := [version for version in erased if str(version.key).startswith(kept_sessions.KEY_PREFIX)]:
            self.warnings.append(
                f"left out {format_count(len(episodes), 'episode')} that may only have quoted a forgotten text,"
                f" because {self._settings.db} was damaged; the backup has the original wording"
            )

    def _has_erased_texts(self) -> bool:
        """Check whether the backup has every text that was forgotten since, so that its hashes can be recomputed."""
        return all(map(self._side.survives, self._erasures)) and not query_value(self._tx, _REVISED_AND_ERASED)

    def _keep_other_halves(self, tx: Tx) -> Iterator[CarriedChange]:
        for fact_id in self._halves:
            assert self._side.current is not None, "the newer facts come from the replaced database"
            try:
                fact = lookup.get_current(self._side.current, fact_id)
            except CortexError:
                self.warnings.append(f"cannot read fact {fact_id}, which replaced a fact of the other database")
                continue
            if self._side.is_forged(fact_id):
                self.warnings.append(f"left out fact {fact_id}, a replacement, because it does not match the ledger")
                continue
            if self._later.is_current_again(self._side, fact_id):
                fact = structs.replace(fact, valid_until=None, meta=replacements.strip_links(fact.meta))
            fact = self._adapt_copy(tx, fact)
            self._record_change(tx, partial(_copy_fact, fact=fact, earlier_id=fact_id))
            what = f"fact {fact.id} is kept, because it took the place of a fact that the restore cannot bring back"
            yield CarriedChange("keep", fact.id, what)

    def _count_dropped(self, tx: Tx, moved: dict[str, list[Fact]]) -> None:
        if self._side.lost & {"revision", "ledger_log", "api_key", "hub_link"}:
            self.dropped = None
            return
        sent = self._side.hub_sizes
        is_device = bool(sent) or self._settings.hub_file.exists()
        rows: Any = tx.execute(
            "SELECT o.fact_id, l.origin, o.idx, EXISTS (SELECT 1 FROM main.fact WHERE id = o.fact_id), o.number"
            " FROM replaced.revision AS o JOIN replaced.ledger_log AS l ON l.id = o.log"
            " WHERE NOT EXISTS (SELECT 1 FROM main.revision WHERE rev = o.rev)"
        ).fetchall()
        kept = {*self._halves, *(self._corrections.kept if self._corrections else ())}
        rows = [row[:-1] for row in rows if row[-1] > len(moved.get(row[0], ())) and row[0] not in kept]
        retractions: Any = tx.execute(
            "SELECT o.fact_id, l.origin, o.retired_idx FROM replaced.revision AS o"
            " JOIN replaced.ledger_log AS l ON l.id = o.retired_log WHERE o.fact_id NOT IN (SELECT id FROM main.fact)"
        ).fetchall()
        unsynced = {fact for fact, origin, idx, *_ in rows + retractions if idx >= sent.get(origin, 0)}
        key_names = select_ids(tx, _DROPPED_KEYS)
        if key_names and not self._side.is_other_memory and journal.read_ordering(tx) == "local":
            self.notes.append(
                f"these API keys are newer than the backup, and no longer work: {', '.join(key_names)}; create them"
                " again with `cortex people add` or `cortex key create`"
            )
        self.dropped = Dropped(
            facts=len({fact for fact, _, _, known in rows if not known}),
            revisions=sum(known for *_, known in rows),
            unsynced_facts=len(unsynced) if is_device else 0,
            api_keys=len(key_names),
        )

    def _revoke_agents(self, tx: Tx) -> Iterator[CarriedChange]:
        """Reapply agent revocations, if the admin key is available."""
        admin = find_admin_key(self._settings, tx)
        if admin is None:
            return
        log = logs.require_log(tx)
        for public, old in restore_diff.list_revocations(tx):
            if isinstance(old, AdminRotated):
                rotate_admin_key(self._settings, tx, admin)
                yield CarriedChange("key", "admin", "the admin key had been rotated, and is replaced by a new one")
                continue
            at = times.now()
            common: dict[str, Any] = {"at": at, "id": ids.uuid7(times.to_micros(at)), "log": log.origin}
            event: Event
            if public is not None:
                event = KeyChanged(
                    agent=old.agent, by=admin.public, custody=None, key=public, op="revoke", projects=None,
                    v=events.VERSION, **common,
                )  # fmt: skip
                what = f"the key {public[:16]}… of agent {old.agent} stays revoked"
                if isinstance(old, KeyChanged) and old.op == "rotate":
                    what += f"; its successor is lost, so run `cortex agent key {old.agent} --out FILE`"
                yield CarriedChange("key", old.agent, what)
            else:
                assert isinstance(old, TrustSet), "only a trust change has no public key"
                event = structs.replace(old, key=admin.public, **common)
                yield CarriedChange("trust", old.agent, f"agent {old.agent} stays {old.trust}")
            record_event(tx, admin, event)

    def _erase_facts(self, tx: Tx) -> Iterator[CarriedChange]:
        erased = self._erasures
        self._keep_records_of_erasures(tx)
        bulk_erase.drop_segments(tx, erased)
        adopted = self._select_adopted(erased)
        for fact_id in erased:
            project = _ensure_fact_row(tx, fact_id, self._former_projects)
            actor = erasure.ADOPTING_ACTOR if fact_id in adopted and is_user_project(project) else None
            if self._side.current is not None and kept_turns.has_expired(self._side.current, fact_id):
                actor = kept_turns.EXPIRY_ACTOR
            self._record_change(tx, partial(facts.erase, fact_id=fact_id), actor=actor)
            what = f"fact {fact_id} stays forgotten"
            if shared_id := self._later.shares.get(fact_id):
                link = partial(histories.record_share, private_id=fact_id, shared_id=shared_id, project=project)
                self._record_change(tx, link)
                if self._side.was_retracted_since(fact_id):
                    DROPPED_RETRACTIONS.write(tx, fact_id, times.now())
                what = f"fact {fact_id} stays shared as {shared_id}"
                if self._later.shared.is_on_hub(shared_id):
                    what += ", which the hub has; run `cortex hub sync`"
            elif self._side is self._later.shared and self._later.is_private(fact_id):
                what = f"fact {fact_id} stays private"
            yield CarriedChange("forget", fact_id, what)
        if self._side is self._later.private:
            for fact_id in self._side.erased.difference(self._later.shares):
                if histories.find_shared_id(tx, fact_id) is not None:
                    project = _ensure_fact_row(tx, fact_id, self._former_projects)
                    self._record_change(
                        tx, partial(histories.record_share_forgotten, private_id=fact_id, project=project)
                    )
        if erased:
            hub_state.drop_forgotten(tx)
            separators.replace_stale(tx, separators.list_stale(tx))
            erasure.mark_scrubbed(tx, erased, times.now())

    def _mark_erased_users(self, tx: Tx) -> None:
        if self._side.current is None or "transactions" in self._side.lost:
            return
        for project in erased_users.list_erased_since(tx, self._side.current):
            self._record_change(tx, partial(erased_users.mark_erased, project=project))

    def _select_adopted(self, erased: list[str]) -> set[str]:
        """Select the erasures that did not extend to learned facts. A peer may send those again before their flags."""
        current = self._side.current
        if current is None or "transactions" in self._side.lost:
            return set()
        undecided = set(erased).difference(erasure.select_with_original_erasure(current, erased))
        return undecided.union(map_learned(current, erased).values())

    def _record_share(self, tx: Tx, shared: Fact) -> None:
        """Record a share under a new, erased private id. Otherwise the next import would store its entry again."""
        private_id = ids.uuid7(times.to_micros(times.now()))
        project = self._former_projects.get(shared.project, shared.project)
        link = partial(undone_shares.record_lost_share, private_id=private_id, shared_id=shared.id, project=project)
        self._record_change(tx, link)
        key = NodeKey(self._settings.node_key_path)
        forgotten_lines.hash_shared_entries(tx, key, [(private_id, _build_revision(shared))])

    def _keep_records_of_erasures(self, tx: Tx) -> None:
        """Copy the hashes of forgotten and shared entries, and the records of what was withdrawn."""
        if self._side.current is not None:
            hashes: Any = self._side.current.execute("SELECT mark, fact_id FROM forgotten_part")
            kept = (row for row in hashes if row[1] not in self._later.unshared)
            tx.executemany("INSERT OR IGNORE INTO main.forgotten_part VALUES (?, ?)", kept)
        if self._side.current is not None and self._side is self._later.private:
            missing = set(withdrawal_records.list_own(self._side.current)).difference(withdrawal_records.list_own(tx))
            for batch in batched(missing, limits.LEDGER_BATCH_MAX):
                self._record_change(tx, partial(withdrawal_records.write_records, records=batch))
        if self._side.is_gone or "forgotten_part" in self._side.lost:
            forgotten_lines.hash_forgotten(tx, NodeKey(self._settings.node_key_path), self._erasures)

    def _remove_fact(self, tx: Tx, removal: Removal) -> CarriedChange:
        """Retract or end a fact. An import's change is recorded as such, or it would count as a user's decision."""
        fact = structs.replace(lookup.get_current(tx, removal.fact_id), valid_until=removal.until)
        if removal.link is not None:
            fact = structs.replace(fact, meta={**(fact.meta or {}), replacements.REPLACED_BY: removal.link})
            if fact.pinned and self._side.survives(removal.link):
                self._record_change(tx, partial(marks.add_pin, fact_id=removal.link, project=fact.project))
        if removal.has_lost_team_file:
            fact = _mark_team_file_deleted(fact)
        if removal.is_imported:
            change = ImportedChange(_build_revision(fact), fact.revision, retract=removal.until is None)
            self._record_change(tx, partial(_apply_as_import, change=change))
        elif removal.until is None:
            entry = self._read_last_entry(fact.id)
            if entry is not None and entry.recorded_at > fact.recorded_at:
                change = ImportedChange(_build_revision(structs.replace(entry, project=fact.project)), fact.revision)
                self._record_change(tx, partial(_apply_as_import, change=change))
            self._record_change(tx, partial(facts.retract, fact_id=fact.id, if_revision=None))
        else:
            self._record_change(tx, partial(facts.revise, new=_build_revision(fact), if_revision=None))
        if removal.until is None:
            return CarriedChange("retract", fact.id, f"fact {fact.id} stays retracted")
        return CarriedChange("end", fact.id, f"fact {fact.id} stays ended")

    def _keep_dismissed_entry(self, tx: Tx, fact_id: str) -> None:
        """Copy a retracted entry of a file as it was imported, and retract the copy."""
        entry = self._read_last_entry(fact_id)
        if entry is None or self._side.current is None:
            return
        copy = self._adapt_copy(tx, entry)
        self._record_change(tx, partial(_apply_as_import, change=ImportedChange(_build_revision(copy))))
        if not self._side.survives(copy.id):
            return  # It is a duplicate of another fact in the backup.
        self._record_change(tx, partial(facts.retract, fact_id=copy.id, if_revision=None))
        versions = histories.list_versions(self._side.current, fact_id)
        earlier = [one for one in versions[: versions.index(fact_id)] if self._side.survives(one)]
        for other in {*earlier[-1:], fact_id} - {copy.id}:
            self._record_change(tx, partial(histories.join, earlier_id=other, later_id=copy.id, project=copy.project))

    def _read_last_entry(self, fact_id: str) -> Fact | None:
        """Return a fact as its file last had it, without a person's corrections. The next import compares with it."""
        current = self._side.current
        if current is None:
            return None
        statement = statements.read_statement(current, fact_id, times.now())
        if statement is None:
            return None
        entry: Fact | None = statement.entry
        meta = statement.fact.meta or {}
        versions = histories.list_versions(current, fact_id)
        own = versions[: versions.index(fact_id) + 1]
        revisions = [revision for one in own for revision in lookup.read_history(current, one)]
        if captured.ORIGIN_KEY in meta:
            entry = structs.replace(statement.fact, content=find_note_text(statement.fact, revisions))
        elif team.META_KEY in meta:
            entry = next(filter(team.matches_file, reversed(revisions)), None)
        elif "transactions" in self._side.lost:  # only the ledger tells a person's revisions from an import's
            entry = lookup.read_history(current, fact_id)[0]
        return None if entry is None else structs.replace(entry, id=fact_id)

    def _adapt_copy(self, tx: Tx, fact: Fact) -> Fact:
        """Prepare a newer fact for the backup. Another node may have it, and one id cannot begin in two logs."""
        if self._settings.hub_file.exists() or self._side.has_peers or self._side.survives(fact.id):
            fact = structs.replace(fact, id=ids.uuid7(times.to_micros(times.now())))
        return structs.replace(fact, project=self._former_projects.get(fact.project, fact.project))

    def _record_change(
        self, tx: Tx, change: Callable[[Tx, chain.LogAppender], object], actor: str | None = None
    ) -> None:
        record_change(self._settings, tx, change, actor)


def _build_revision(fact: Fact) -> RevisionContent:
    salt = random_bytes.take_random_block()
    return RevisionContent(id=fact.id, project=fact.project, **fields.as_stored(fact), salt=salt, dated=True)


def _mark_team_file_deleted(fact: Fact) -> Fact:
    """Record why a team file's fact ends. It would otherwise count as dismissed, and not return with its file."""
    meta = fact.meta or {}
    if not isinstance(state := meta.get(team.META_KEY), dict):
        return fact
    return structs.replace(fact, meta={**meta, team.META_KEY: {**state, "deleted": True}})


def _copy_fact(tx: Tx, log: chain.LogAppender, fact: Fact, earlier_id: str) -> None:
    bulk_insert.insert_unchecked(tx, log, _build_revision(fact))
    histories.join(tx, log, earlier_id, fact.id, fact.project)
    if fact.pinned:
        marks.add_pin(tx, log, fact.id, fact.project)


def _apply_as_import(tx: Tx, log: chain.LogAppender, change: ImportedChange) -> None:
    run = ImportRun(
        id=ids.uuid7(times.to_micros(log.ts)), project=change.new.project, name="", format="ended", digest=b"",
        salt=random_bytes.take_random_block(), position=0, stored=0, duplicates=0, skipped=0, finished=True,
    )  # fmt: skip
    FileChangesImported(actor=log.actor, at=log.ts, run=run, changes=(change,)).apply(tx, log)


def _ensure_fact_row(tx: Tx, fact_id: str, former_projects: dict[str, str]) -> str:
    """Add the id of a forgotten fact if the backup lacks it, and return its project.

    Once the id is marked as erased, neither a newer backup nor a peer can bring the fact back.
    """
    query = "SELECT p.name FROM {0}.fact AS f JOIN {0}.project AS p ON p.id = f.project_id WHERE f.id = ?1"
    if (project := query_value(tx, query.format("main"), (fact_id,))) is None:
        in_ledger = "SELECT project FROM replaced.transactions WHERE subject = ?1 AND kind = 'erase'"
        project = query_value(tx, f"{query.format('replaced')} UNION ALL {in_ledger}", (fact_id,)) or USER
        project = former_projects.get(str(project), project)
        tx.execute(facts.INSERT_FACT, (fact_id, projects.find_or_create(tx, str(project))))
    return str(project)


def _keep_roles(tx: Tx, replaced: Tx) -> Iterator[CarriedChange]:
    for key in read_records(replaced):
        if merge_scope(tx, key) and key.revoked_at is None:
            yield CarriedChange("api_key", key.name, f"{key.name} stays a {SCOPE_ROLES[key.scope]}")


def _revoke_api_keys(tx: Tx) -> Iterator[CarriedChange]:
    """Reapply API key revocations, and changes of their read-only projects.

    Revoked keys that the backup lacks are copied too, so that restoring a newer backup cannot reactivate them.
    """
    columns = "id, name, hash, scope, projects, agent, per_minute, created_at, created_by, revoked_at"
    revoked: Any = tx.execute(
        "UPDATE main.api_key AS n SET revoked_at = o.revoked_at FROM replaced.api_key AS o"
        " WHERE o.hash = n.hash AND o.revoked_at IS NOT NULL AND n.revoked_at IS NULL RETURNING name"
    ).fetchall()
    tx.execute(
        f"INSERT OR IGNORE INTO main.api_key ({columns}) SELECT {columns} FROM {_REPLACED_KEYS} AND revoked_at NOT NULL"
    )
    tx.execute(
        "UPDATE main.api_key AS n SET expires_at = o.expires_at FROM replaced.api_key AS o"
        " WHERE o.hash = n.hash AND o.expires_at < coalesce(n.expires_at, '~')"
    )
    tx.execute(
        "UPDATE main.api_key AS n SET read_projects = o.read_projects, read_changes = o.read_changes"
        " FROM replaced.api_key AS o WHERE o.hash = n.hash AND o.read_changes > n.read_changes"
    )
    return (CarriedChange("api_key", name, f"the API key {name} stays revoked") for (name,) in revoked)


def _carry_rules(tx: Tx, side: Side) -> list[AdmissionRule]:
    """Add the replaced database's rules to the backup, and return the new ones. Of two rules, the later applies."""
    current = side.current
    if current is None or ((hub := HUB_INFO.read(current)) is not None and hub.policy):
        return []  # A device gets its rules from its hub.
    before = policy.list_rules(tx)
    for rule in policy.list_rules(current):
        if rule.admit == "reviewed" or not side.is_other_memory:
            policy.save_rule(tx, rule)
    return [rule for rule in policy.list_rules(tx) if rule not in before]


def _carry_includes(tx: Tx, side: Side) -> list[IncludeRule]:
    """Add the includes and removals that were made after the backup, and return them."""
    if side.current is None or side.is_other_memory:
        return []
    before = includes.list_saved(tx)
    later = [rule for rule in includes.list_saved(side.current) if rule not in before]
    # The restore may revert a rename, so a later rule is also saved for the names in the backup.
    kept = {(rename.old, rename.at) for rename in list_renames(tx)}
    reverted = [rename for rename in reversed(list_renames(side.current)) if (rename.old, rename.at) not in kept]
    for rule in later:
        former = {rename.new: rename.old for rename in reverted if rename.at < rule.set_at}
        pattern = former.get(rule.pattern, rule.pattern)
        project = former.get(rule.project, rule.project)
        policy.PolicyChanged((), (rule, structs.replace(rule, pattern=pattern, project=project))).apply(tx)
    return later


def _list_reviewed(tx: Tx) -> set[str]:
    is_reviewed = policy.build_is_reviewed_sql("p.name")
    return set(select_ids(tx, f"SELECT name FROM project AS p WHERE {IN_USE} AND {is_reviewed}"))
