"""The publisher's side: the facts that a project publishes, and their proofs."""

from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from typing import Any, NamedTuple

import msgspec

from cortex.db.connect import Tx, query_value
from cortex.errors import TooLarge
from cortex.ledger import chain, checkpoint, checkpoint_signing, merkle
from cortex.ledger.chain import LogState
from cortex.ledger.node_key import NodeKey
from cortex.memory.facts import lookup
from cortex.memory.facts.application_data import PROGRESS_TYPE
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.reader import make_reader
from cortex.memory.gate.states import Purpose
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.projects import projects
from cortex.sessions.episodes.model import PATTERN
from cortex.sessions.kept import kept_sessions
from cortex.sync.exchange.messages import WireText
from cortex.sync.subscriptions import feed
from cortex.sync.subscriptions.feed import Absence, Feed, PublishedFact, PublishedLog, PublisherLabels

# No person has this name, so no proposal or personal preference is theirs.
_OUTSIDER = "\n"
_ERASURES = "SELECT count(*), max(erased_at) FROM fact WHERE project_id = ? AND erased_at IS NOT NULL"


class _Published(NamedTuple):
    row_id: int
    stamp: str
    labels: PublisherLabels


class PublishedProject:
    """One project in one snapshot. `known` has the size of each log's checkpoint that the subscriber has verified."""

    def __init__(self, tx: Tx, key: NodeKey, project: str, known: Mapping[str, int], now: str) -> None:
        self._tx = tx
        self._key = key
        self._project = project
        self._project_id = projects.find_number(tx, project)
        self._known = known
        self._now = compute_effective_now(tx, now)
        self._logs = {state.id: state for state in chain.list_logs(tx)}
        # Neighbouring facts share most of their paths, and the lowest nodes are computed from the leaves.
        self._read_nodes = cache(lambda log_id: cache(chain.open_log(tx, log_id).read_node))

    def compare(self, digests: Mapping[str, str]) -> Feed:
        """List the facts in the buckets that differ from the subscriber's."""
        stamps = {fact_id: published.stamp for fact_id, published in self._select(None)}
        if len(stamps) > feed.FACTS_MAX:
            raise TooLarge(
                f"the project has {len(stamps):,} current facts",
                f"a subscription copies at most {feed.FACTS_MAX:,}; publish a smaller project",
            )
        buckets = feed.sort_into_buckets(stamps)
        own = feed.digest_buckets(buckets)
        differing = sorted(name for name in own.keys() | digests.keys() if own.get(name) != digests.get(name))
        return self._build_feed(set(), buckets={name: buckets.get(name, {}) for name in differing})

    def fetch(self, fact_ids: Sequence[str]) -> Feed:
        """Return these facts with their proofs, as far as they fit in a page."""
        published = dict(self._select(fact_ids))
        absent = {fact_id: self._explain_absence(fact_id) for fact_id in fact_ids if fact_id not in published}
        facts = []
        size = 0
        for fact_id, each in published.items():
            if size > feed.PAGE_BYTES:
                break
            fact = self._prove(fact_id, each)
            size += fact.measure_bytes()
            facts.append(fact)
        return self._build_feed({fact.origin for fact in facts}, facts=facts, absent=absent)

    def _select(self, fact_ids: Sequence[str] | None) -> Iterator[tuple[str, _Published]]:
        """Yield the current facts that are for everyone. That excludes episodes and patterns, which quote prompts."""
        visible, bindings = TimeView(self._now).to_sql()
        published, params = self._build_filters("published").to_sql()
        briefed, _ = self._build_filters("derived").to_sql()  # whether a briefing here would show it without a label
        source = "revision AS r"
        if fact_ids is not None:
            source = "json_each(:ids) AS j CROSS JOIN revision AS r ON r.fact_id = j.value"
            bindings["ids"] = msgspec.json.encode(fact_ids).decode()
        rows: Any = self._tx.execute(
            f"SELECT r.fact_id, r.id, r.rev, {lookup.AUTHOR}, ifnull({lookup.VERDICT}, 'none'), {briefed} FROM {source}"
            f" WHERE {'+' if fact_ids else ''}r.project_id = :project AND {visible} AND {published}"
            f" AND r.type NOT IN ('{kept_sessions.TYPE}', '{PATTERN}', '{PROGRESS_TYPE}')",
            {**params, **bindings, "project": self._project_id},
        )
        for fact_id, row_id, rev, author, verdict, is_briefed in rows:
            labels = PublisherLabels(author[: feed.AUTHOR_CHARS_MAX], verdict, bool(is_briefed))
            yield fact_id, _Published(row_id, feed.compute_digest(rev, author, verdict, labels.briefed), labels)

    def _build_filters(self, purpose: Purpose) -> Filters:
        reader = make_reader(purpose, _OUTSIDER, EVERYWHERE)
        return Filters(reader=reader.adapt_to(self._tx, (self._project,)), projects=None)

    def _explain_absence(self, fact_id: str) -> Absence:
        query = "SELECT erased_at IS NOT NULL FROM fact WHERE id = ? AND project_id = ?"
        is_erased = query_value(self._tx, query, (fact_id, self._project_id))
        if is_erased is None:
            return "unknown"
        return "erased" if is_erased else "withdrawn"

    def _prove(self, fact_id: str, published: _Published) -> PublishedFact:
        query = f"SELECT r.log, r.idx, {lookup.FIELD_COLUMNS}, lower(hex(r.salt)) FROM revision AS r WHERE r.id = ?"
        log_id, index, *text = self._tx.execute(query, (published.row_id,)).get
        state = self._logs[log_id]
        return PublishedFact(
            id=fact_id,
            stamp=published.stamp,
            labels=published.labels,
            text=WireText(*text),
            origin=state.origin,
            leaf=chain.read_leaf_bytes(self._tx, log_id, index).decode(),
            path=b"".join(merkle.build_inclusion_proof(index, state.size, self._read_nodes(log_id))),
        )

    def _build_feed(self, origins: set[str], **contents: Any) -> Feed:
        active = next(state for state in self._logs.values() if state.active)
        wanted = {active.origin, *origins, *self._known}
        erasures: Any = self._tx.execute(_ERASURES, (self._project_id,)).get
        return Feed(
            key=self._key.vkey(active.origin),
            logs={state.origin: self._sign(state) for state in self._logs.values() if state.origin in wanted},
            exists=projects.has_facts(self._tx, self._project),
            erasures=feed.compute_digest(active.origin, *erasures),
            **contents,
        )

    def _sign(self, state: LogState) -> PublishedLog:
        """Sign a log as this snapshot has it, even if a device or another member wrote it."""
        if state.active:  # This raises rather than contradict a stored checkpoint.
            checkpoint_signing.find_current_note(chain.open_log(self._tx, state.id), state.size, state.sealed_size)
        head = checkpoint.Checkpoint(state.origin, state.size, state.root)
        note = checkpoint.sign(head, self._key.load_signer(state.origin))
        known = self._known.get(state.origin, state.size)
        if known >= state.size:
            return PublishedLog(note=note)
        hashes = merkle.build_consistency_proof(known, state.size, self._read_nodes(state.id))
        return PublishedLog(note=note, consistency=b"".join(hashes))
