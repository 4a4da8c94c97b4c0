"""Finds what withdrawal records cover in the local databases. A preview and `settle` both use it."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cache, partial
from typing import Any, NamedTuple

import msgspec

from cortex.base import ids, times
from cortex.db.connect import Tx, query_value
from cortex.ledger.mark_entries import (
    SHARE_FORGOTTEN,
    WITHDRAWN_PHRASE,
    WITHDRAWN_PROJECT,
    WITHDRAWN_SESSION,
    WITHDRAWN_TURN,
)
from cortex.memory.erasure import forgotten_lines, forgotten_phrases, withdrawal_records
from cortex.memory.erasure.erasure_plan import ForgottenText
from cortex.memory.erasure.forgotten_phrases import Finder, SaltedPhrases
from cortex.memory.erasure.withdrawal_records import Period, Record, hash_key
from cortex.memory.facts import lookup
from cortex.memory.facts.text_lines import PHRASE_WORDS_MIN, PhraseFilter
from cortex.memory.model import Fact
from cortex.memory.ops.erasure.report import Reason
from cortex.memory.ops.erasure.stores import LocalStore, Stores
from cortex.memory.ops.facts import authors
from cortex.memory.projects.projects import ProjectRename
from cortex.memory.versions import histories
from cortex.sessions.kept import captured, kept_sessions, session_turns, turn_links, turns
from cortex.sessions.kept.recent_sessions import RecentSession
from cortex.sessions.kept.turn_links import TurnLink
from cortex.sessions.learned.messages import LEARNED_FROM
from cortex.sessions.learned.records import QUOTE_KEY
from cortex.sessions.ops import kept_turns
from cortex.settings.project_detection import USER

# Kept turns, and the messages that `cortex import` made of turns.
_SPOKEN = (
    f"""SELECT r.fact_id, p.name, r.thread, r.valid_from, r.type, r.log, ifnull(r.meta ->> '$."{turns.ORIGIN_KEY}"',"""
    f""" r.meta ->> '$."{LEARNED_FROM}"') {lookup.FROM} WHERE r.thread GLOB '{turns.THREAD_PREFIX}*'"""
)
_SAVED = f"SELECT r.log, {lookup.COLUMNS} FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
_CAPTURED = (
    f"SELECT fact_id, ifnull(meta ->> '$.{captured.SESSION_KEY}', meta ->> '$.{captured.STATED_IN_KEY}') AS session,"
    f" valid_from FROM revision WHERE type <> '{turns.TYPE}' AND typeof(session) = 'text'"
)
_QUOTING = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE {turns.IS_NO_TURN} AND (instr(r.meta, '{QUOTE_KEY}')"
    f" OR instr(r.tags, '{captured.RULE_TAG}') OR instr(r.tags, '{captured.LESSON_TAG}'))"
)
_WAS_STORED_IN = "SELECT 1 FROM transactions WHERE subject = ? AND project = ?"


class Hint(NamedTuple):
    """The text of all phrases, which narrows a search among the facts that were recorded before `since`."""

    text: ForgottenText
    since: str


class Copies(msgspec.Struct):
    """The facts to erase and to mask in one database, and those that stay."""

    erased: list[str] = []
    masked: list[Fact] = []
    spared: dict[str, Reason] = {}


class Coverage:
    """Some withdrawal records, and the links to turns that are not written yet."""

    def __init__(self, records: Sequence[Record], links: Sequence[TurnLink] = (), hint: Hint | None = None) -> None:
        self._records: dict[str, list[Record]] = defaultdict(list)
        for record in records:
            self._records[record.mark].append(record)
        self._turns = {record.id: record for record in self._records[WITHDRAWN_TURN]}
        self._sessions: dict[bytes, list[Record]] = defaultdict(list)
        for record in (*self._records[WITHDRAWN_TURN], *self._records[WITHDRAWN_SESSION]):
            self._sessions[record.key_hash].append(record)
        self._links = links
        self._hint = hint
        # An episode may have only the beginning of a phrase.
        self._openings = PhraseFilter(
            {words[:PHRASE_WORDS_MIN] for words in hint.text.list_distinctive()} if hint else ()
        )
        self._renames: list[ProjectRename] = []
        self._shared_lines: dict[str, Finder] = {}
        self._list_finders = cache(self._build_finders)

    async def find_copies(self, stores: Stores) -> dict[LocalStore, Copies]:
        for store in stores.local:
            self._renames += await store.ctx.database.read(
                lambda tx: withdrawal_records.list_renames([tx], stores.settings)
            )
        if stores.private is not None:
            await stores.private.ctx.database.read(partial(self._read_shares, private=stores.private))
        return {store: await store.ctx.database.read(partial(self._find_in, store=store)) for store in stores.local}

    def mask(self, text: str, project: str, began: float) -> str:
        finders = self._list_finders(project)
        return forgotten_phrases.mask_text(text, began, finders) if finders else text

    def clean(self, text: str, session_id: str, project: str, began: float) -> str:
        """Return what remains of a text of a session's turn."""
        if self.covers_session(session_id, project, began):
            return ""
        return self.mask(text, project, began)

    def covers_session(self, session_id: str, project: str, began: float) -> bool:
        """Check whether a session's turn at a Unix time is withdrawn with the session or its project."""
        periods = [period for _, period in self._select(WITHDRAWN_PROJECT, project)]
        periods += [one.period for one in self._records[WITHDRAWN_SESSION] if one.id == ids.uuid8(session_id)]
        return any(period.covers(began) for period in periods)

    def outdates_title(self, entry: RecentSession) -> bool:
        """A truncated title may end in a part of a phrase. Finding a new title means reading the whole transcript."""
        if hash_key(kept_sessions.make_session_key(entry.session)) in self._sessions:
            return True
        is_cut = entry.title.endswith("…") and bool(self._list_finders(entry.project))
        is_masked = self.mask(entry.title, entry.project, 0) != entry.title
        return is_cut or is_masked or self.covers_session(entry.session, entry.project, entry.began_at)

    def _select(self, mark: str, project: str) -> Iterator[tuple[Record, Period]]:
        return withdrawal_records.select_for_project(self._records[mark], mark, project, self._renames)

    def _read_shares(self, tx: Tx, private: LocalStore) -> None:
        fact_ids = defaultdict(set)
        for record in self._records[SHARE_FORGOTTEN]:
            fact_ids[str(query_value(tx, lookup.PROJECT_OF_FACT, (record.id,)))].add(record.id)
        for project, own_ids in fact_ids.items():
            erased = forgotten_lines.list_unrecorded(tx, [project], 0)
            hashes = forgotten_lines.read_hashes(tx, tx, {one: erased[one] for one in own_ids & erased.keys()})
            lines = forgotten_lines.index_hashes(private.ctx.node_key, hashes)
            if lines.hashes:
                self._shared_lines[project] = lines.find
                self._hint = None

    def _build_finders(self, project: str) -> list[Finder]:
        names = {project, USER, *(rename.old for rename in self._renames if rename.new == project)}
        finders = [find for name, find in self._shared_lines.items() if name in names]
        phrases = [(record.digest, period.covers) for record, period in self._select(WITHDRAWN_PHRASE, project)]
        if phrases and self._hint is not None:
            finders.append(partial(forgotten_phrases.find_beginnings, sorted(self._hint.text.list_distinctive())))
        return [*finders, SaltedPhrases(phrases).find] if phrases else finders

    def _find_in(self, tx: Tx, store: LocalStore) -> Copies:
        """Only this machine's own facts count, because a colleague's words come from another session."""
        copies = Copies()
        own_logs = {log.id for log in authors.list_own_logs(tx, store.ctx)}
        if self._sessions or self._records[WITHDRAWN_PROJECT]:
            copies.erased += self._find_spoken(tx, own_logs)
        if self._sessions and store.ctx.settings.is_private_file:
            self._find_derived(tx, copies)
        masked: set[str] = set()
        for log, *row in self._list_saved(tx):
            fact = lookup.decode_fact(tuple(row))
            is_episode = kept_sessions.is_saved_session(fact.type, fact.key)
            if log not in own_logs:
                continue
            if is_episode and self.has_withdrawn_turn(fact):
                copies.erased.append(fact.id)
            elif self.has_phrase(fact):
                # A candidate is one sentence of a prompt, so nothing of it would remain.
                (masked.add if is_episode or fact.type == turns.TYPE else copies.erased.append)(fact.id)
        if self._shared_lines:  # the plan could not search for the text of those facts
            quoting = (lookup.decode_fact(row) for row in tx.execute(_QUOTING).fetchall())
            copies.spared |= {fact.id: "quotes" for fact in quoting if self.has_phrase(fact)}
        copies.erased = list(dict.fromkeys(copies.erased))
        copies.masked = [lookup.get_current(tx, fact_id) for fact_id in sorted(masked.difference(copies.erased))]
        return copies

    def _find_spoken(self, tx: Tx, own_logs: set[int]) -> Iterator[str]:
        rows: Any = tx.execute(_SPOKEN).fetchall()
        for fact_id, project, thread, at, kind, log, turn_id in rows:
            session_id = thread.removeprefix(turns.THREAD_PREFIX)
            began = times.to_micros(at) / 1e6
            records = self._sessions.get(hash_key(kept_sessions.make_session_key(session_id)), [])
            is_covered = turn_id in self._turns or any(
                (turn_id is None and one.has_time(at))
                if one.mark == WITHDRAWN_TURN
                else (one.id == ids.uuid8(session_id) and one.period.covers(began))
                for one in records
            )
            # A project that is renamed to a deleted one keeps its turns.
            is_late = kind == turns.TYPE and any(
                one.project == project
                and one.period.covers(began)
                and query_value(tx, _WAS_STORED_IN, (fact_id, project))
                for one in self._records[WITHDRAWN_PROJECT]
            )
            if log in own_logs and (is_covered or is_late):
                yield fact_id

    def _list_saved(self, tx: Tx) -> Iterator[Any]:
        """Yield the revisions of episodes, and those of the candidates and turns that may have a phrase."""
        has_phrases = bool(self._records[WITHDRAWN_PHRASE] or self._shared_lines)
        if has_phrases or self._sessions:
            yield from tx.execute(f"{_SAVED} AND {kept_sessions.IS_SAVED_SESSION}")
        if not has_phrases:
            return
        yield from tx.execute(
            f"{_SAVED} AND {captured.IS_CANDIDATE} AND NOT instr(ifnull(r.meta, ''), '\"{QUOTE_KEY}\"')"
        )
        if self._hint is None:
            yield from tx.execute(f"{_SAVED} AND r.type = '{turns.TYPE}'")
            return
        found = self._hint.text.find_turns(tx) if self._hint.text.list_distinctive() else []
        yield from tx.executemany(f"{_SAVED} AND r.fact_id = ?", [(fact_id,) for fact_id in found])
        yield from tx.execute(f"{_SAVED} AND r.type = '{turns.TYPE}' AND r.recorded_at >= ?", (self._hint.since,))

    def has_phrase(self, fact: Fact) -> bool:
        texts = [fact.content, None if fact.type == turns.TYPE else fact.meta]
        is_indexed = self._hint is not None and fact.recorded_at < self._hint.since
        if is_indexed and not self._openings.may_match(msgspec.json.encode(texts).decode().replace("\\n", " ")):
            return False
        mask = partial(self.mask, project=fact.project, began=times.to_micros(fact.valid_from) / 1e6)
        return bool(forgotten_phrases.mask_value(texts, mask, is_own=fact.type != turns.TYPE) != texts)

    def has_withdrawn_turn(self, episode: Fact) -> bool:
        """An episode that names no turns belongs to every turn of its session."""
        turn_ids = session_turns.list_turn_ids(episode)
        if not turn_ids and any(
            one.mark == WITHDRAWN_TURN for one in self._sessions.get(hash_key(episode.key or ""), [])
        ):
            return True
        return not self._turns.keys().isdisjoint(turn_ids) or self._is_in_session(episode.key, episode.valid_from)

    def _find_derived(self, tx: Tx, copies: Copies) -> None:
        """Find the rules, candidates, lessons and learned facts of the withdrawn turns and sessions."""
        fact_ids = turn_links.list_derived(tx, self._turns, self._links)
        if self._records[WITHDRAWN_SESSION]:  # the hooks may not have linked these yet
            rows: Any = tx.execute(_CAPTURED)
            fact_ids += [fact_id for fact_id, key, at in rows if self._is_in_session(key, at)]
        for fact_id in dict.fromkeys(fact_ids):
            history = [
                one for version in histories.list_versions(tx, fact_id) for one in lookup.read_history(tx, version)
            ]
            if shared_id := histories.find_shared_id(tx, fact_id):
                copies.spared[shared_id] = "shared"
            elif not any(one.id == fact_id for one in history):
                continue
            elif any(one.pinned for one in (*history, lookup.get_current(tx, fact_id))):
                copies.spared[fact_id] = "pinned"
            elif len({one.content for one in history}) > 1:
                copies.spared[fact_id] = "edited"
            elif self._has_other_source(tx, fact_id):
                copies.spared[fact_id] = "restated"
            else:
                copies.erased.append(fact_id)

    def _is_in_session(self, key: str | None, at: str) -> bool:
        records = self._sessions.get(hash_key(key or ""), [])
        return any(one.mark == WITHDRAWN_SESSION and one.period.covers(times.to_micros(at) / 1e6) for one in records)

    def _has_other_source(self, tx: Tx, fact_id: str) -> bool:
        links = [link for link in self._links if link.fact_id == fact_id]
        sources = {*turn_links.list_sources(tx, fact_id), *(link.turn_id for link in links)}
        if not all(kept_turns.is_forgotten(tx, turn_id) for turn_id in sources.difference(self._turns)):
            return True
        statements = turn_links.list_statements(tx, lookup.read_history(tx, fact_id))
        linked = {link.stated_at for link in links}
        return len(statements) > 1 and any(
            not (at in linked or turn_links.list_stating_turns(tx, fact_id, at) or self._is_in_session(key, at))
            for at, key in statements.items()
        )
