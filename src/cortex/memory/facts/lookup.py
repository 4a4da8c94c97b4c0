"""Queries for facts: by full or partial id, by filter, and with their history."""

import heapq
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Literal, get_args

import msgspec

from cortex.base import limits, rule_scopes, times
from cortex.base.ids import add_dashes, is_partial_short_id, shorten_id, to_hex
from cortex.base.quoting import abridge
from cortex.base.subscribed_projects import PREFIX as SUBSCRIBED
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Conflict, Invalid, NotFound
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.mark_entries import COPY_OUTDATED, is_of_kind_sql
from cortex.memory.facts import change_order, fact_numbers, pins
from cortex.memory.facts.application_data import MESSAGE_ID
from cortex.memory.gate import audience
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.gate.staleness import Staleness
from cortex.memory.gate.tally_sql import DISPUTED, DISPUTED_AT_HUB, SAME_STATEMENT, select_tally
from cortex.memory.gate.time_view import TimeView
from cortex.memory.gate.unvouched import APART, build_apart_sql, build_unvouched_sql
from cortex.memory.model import (
    GIT_META_KEY,
    POSSIBLY_OUTDATED,
    PROPOSAL_KEY,
    PROPOSED,
    PUBLISHER_KEY,
    SHARED_AS_KEY,
    TEAM_META_KEY,
    Fact,
    NearbyFact,
    Objection,
    get_git_state,
)
from cortex.memory.sessions import kept_sessions
from cortex.votes import tally

if TYPE_CHECKING:
    from cortex.memory.gate.meta_filter import MetaFilter

OBJECTION_CHARS_MAX = 200
NEARBY_CHARS_MAX = 160

PROJECT_OF_FACT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
_HEX = re.compile(r"[0-9a-f]{1,32}")

_SUMS = "v.verdict || ' ' || v.resolved || ' ' || v.sigma_e6 || ' ' || ifnull(v.tenths, '')"
# The vote tally of a revision aliased `r`, in the format of `tally.parse_tally`. NULL if there are no votes.
STANDING = select_tally(_SUMS)
# SQL that builds the objection of tally `v` as JSON. Resolving a fact as true overrules earlier objections.
OBJECTION = (
    f"(SELECT json_array(c.agent, e.reason, v.counted_con - 1, {build_unvouched_sql('c.agent')}) FROM vote_current AS c"
    " CROSS JOIN vote_ledger AS b ON b.id = c.leaf + 1 CROSS JOIN vote_reason AS e ON e.event_id = b.event_id"
    " WHERE c.fact = v.fact AND c.digest = v.digest AND c.vote < 0 AND c.counted AND (v.resolved <= 0 OR NOT EXISTS"
    " (SELECT 1 FROM vote_ledger AS s WHERE s.kind <> 'vote' AND s.kind = 'resolve' AND s.id > b.id"
    f" AND s.event ->> '$.fact' = v.fact)) ORDER BY {build_unvouched_sql('c.agent')}, c.weight_e6 DESC, c.leaf DESC "
    "LIMIT 1)"
)
# Tally and objection share one column, so that a fact without votes costs a single index lookup.
_VOTES = select_tally(
    f"{_SUMS} || '|' || ifnull(iif(v.counted_con, {OBJECTION}, NULL), '')", f"{_SUMS} || '|' || ifnull(v.objection, '')"
)
_NOT_FALSE = f"ifnull({select_tally('v.resolved')}, 0) >= 0"
_IS_DISPUTED = select_tally(
    f"iif(v.resolved, v.resolved < 0, {DISPUTED})", f"iif(v.resolved, v.resolved < 0, {DISPUTED_AT_HUB})"
)
# The verdict that readers see. This must match `tally.get_effective_verdict`.
VERDICT = select_tally("iif(v.resolved, iif(v.resolved > 0, 'verified', 'disputed'), v.verdict)")

# The FACT_FIELDS of a revision, in order.
FIELD_COLUMNS = ", ".join(f"r.{name}" for name in FACT_FIELDS)

# The author of a fact's text. An agent that only ends a replaced fact does not become its author.
AUTHOR = (
    f"iif(r.number = 1, r.actor, (SELECT same.actor FROM revision AS same WHERE {SAME_STATEMENT}"
    " ORDER BY same.number LIMIT 1))"
)
# The name that git gives the author of a team fact or a section.
GIT_AUTHOR = f"""ifnull(r.meta ->> '$."{TEAM_META_KEY}".author', r.meta ->> '$."{GIT_META_KEY}".author')"""
# The name of the API key or the person that sent the revision whose alias is filled in, or NULL.
_SENDER = (
    "(SELECT iif(a.first <= {r}.idx, a.key_name, NULL) FROM attribution AS a"
    " WHERE a.origin = (SELECT origin FROM ledger_log WHERE id = {r}.log) AND a.last >= {r}.idx"
    " ORDER BY a.last LIMIT 1)"
)
# For a fact with a git author, a line break and the first sender of its text. A server cannot check git itself.
_REPORTER = (
    """iif(instr(r.meta, '"author"'),"""
    f" ifnull((SELECT char(10) || {_SENDER.format(r='sent')}"
    " FROM revision AS sent WHERE sent.fact_id = r.fact_id AND sent.content = r.content"
    f" AND {GIT_AUTHOR.replace('r.meta', 'sent.meta')} = {GIT_AUTHOR}"
    " ORDER BY sent.number LIMIT 1), ''), '')"
)
_IS_REWRITTEN = "r.number > 1 AND r.content <> (SELECT content FROM revision WHERE fact_id = r.fact_id AND number = 1)"
_VIA_KEY = " via key "
_BY_AGENT = (
    f"(instr(lower({AUTHOR}) || '@', lower(:only_agent) || '@') = 1 OR :only_agent LIKE 'git:%'"
    f" AND instr(lower(:only_agent) || '{_VIA_KEY}',"
    f" lower('git:' || {GIT_AUTHOR}) || '{_VIA_KEY}') = 1)"
)
# The agents of a person who signs in are named like `codex@ben@3f9a1c2e`. With an API key, only the key has the name.
_BY_PERSON = (
    f"(instr(lower({AUTHOR}), '@' || lower(:only_agent) || '@') OR (SELECT"
    f" instr(lower({_SENDER.format(r='same')}) || '@', lower(:only_agent) || '@') = 1"
    f" FROM revision AS same WHERE {SAME_STATEMENT} ORDER BY same.number LIMIT 1))"
)
# The latest mark on whether the subscribed project `p` is out of date, or NULL.
OUTDATED_MARK = (
    f"iif(p.name GLOB '{SUBSCRIBED}*', (SELECT max(m.digest) FROM transactions AS m"
    f" WHERE {is_of_kind_sql(COPY_OUTDATED)} AND m.project = p.name), NULL)"
)
# False for a copy of a fact that its publisher's own agents are not briefed with.
_BRIEFED_BY_PUBLISHER = f"""(r.meta -> '$."{PUBLISHER_KEY}".briefed' IS NOT 'false' OR NOT {audience.IS_COPY})"""
COLUMNS = (
    f"r.fact_id, p.name, {FIELD_COLUMNS}, r.recorded_at, r.retired_at, r.number, {AUTHOR} || {_REPORTER},"
    f" {pins.IS_PINNED}, {OUTDATED_MARK}, {_VOTES}"
)


def build_columns(chars: int) -> str:
    """Return COLUMNS with the content cut to `chars`. Text with a NUL is not cut, since substr stops at NUL.

    A team fact is not cut either, because its text is compared with the checksum of its file.
    """
    short = f"octet_length(r.content) <= {chars} OR instr(r.content, char(0)) OR instr(r.meta, '{TEAM_META_KEY}')"
    return COLUMNS.replace("r.content", f"CASE WHEN {short} THEN r.content ELSE substr(r.content, 1, {chars}) END", 1)


FROM = "FROM revision AS r JOIN project AS p ON p.id = r.project_id"

_decode_tags = msgspec.json.Decoder(list[str]).decode
_decode_meta = msgspec.json.Decoder(dict[str, Any]).decode


_ROW = ("id", "project", *FACT_FIELDS, "recorded_at", "retired_at", "revision", "actor", "pinned")


def decode_fact(row: tuple[Any, ...]) -> Fact:
    return Fact(**decode_row(row))


def decode_row(row: tuple[Any, ...], *, credits_git: bool = True) -> dict[str, Any]:
    """Decode COLUMNS. With `credits_git`, `actor` is the author in git if there is one, which is only for display."""
    fields = dict(zip(_ROW, row))  # noqa: B905  # the last two columns are handled below
    fields["tags"], fields["pinned"] = _decode_tags(fields["tags"]), bool(fields["pinned"])
    if fields["meta"] is not None:
        fields["meta"] = _decode_meta(fields["meta"])
        fields["actor"], _, reporter = fields["actor"].partition("\n")
        if SHARED_AS_KEY in fields["meta"] and _HEX.fullmatch(ending := str(fields["meta"][SHARED_AS_KEY])[-8:]):
            fields["caveats"] = [f"unshared edit of the shared fact {ending}"]
        author = None
        if TEAM_META_KEY in fields["meta"]:
            from cortex.memory.documents import team  # most memories have no team facts

            fields["caveats"] = team.list_caveats(fields["content"], fields["meta"])
            author = team.find_author(fields["content"], fields["meta"])
        elif name := get_git_state(fields["meta"]).get("author"):
            author = f"git:{name}"
        if PROPOSAL_KEY in fields["meta"]:
            fields["caveats"] = [PROPOSED]
        if PUBLISHER_KEY in fields["meta"] and (labels := read_publisher_labels(fields["project"], fields["meta"])):
            _add_publisher_labels(fields, labels, read_outdated_time(row[-2]))
            author = f"{author or labels.get('author')} via subscription"
        if credits_git and author:
            fields["actor"] = author + _VIA_KEY + reporter if reporter else author
    if fields["source"] and (
        label := rule_scopes.describe_fields(fields["project"], fields["key"], fields["source"], fields["meta"])
    ):
        fields["caveats"] = [label, *fields.get("caveats", ())]
    if row[-1] is not None:
        sums, _, objection = row[-1].partition("|")
        fields["verdict"], fields["resolved"], fields["consensus_score"] = tally.parse_tally(sums)
        if objection:
            agent, reason, others, unvouched = msgspec.json.decode(objection)
            reason = abridge(" ".join(_redact_secrets(reason).split()), OBJECTION_CHARS_MAX)
            fields["objection"] = Objection(agent=agent, reason=reason, others=others, vouched=not unvouched)
    return fields


def read_publisher_labels(project: str, meta: Mapping[str, Any] | None) -> dict[str, Any] | None:
    """Return the labels of a fact in a subscribed project. Elsewhere, anyone could have written them."""
    labels = (meta or {}).get(PUBLISHER_KEY)
    return labels if project.startswith(SUBSCRIBED) and isinstance(labels, dict) else None


def read_outdated_time(mark: object) -> str | None:
    micros = int.from_bytes(mark[24:]) if isinstance(mark, bytes) else 0
    return times.from_micros(micros) if micros else None


def _add_publisher_labels(fields: dict[str, Any], labels: Mapping[str, Any], outdated_since: str | None) -> None:
    fields.setdefault("caveats", [])
    if labels.get("verdict") in get_args(tally.Verdict):
        fields["verdict"] = labels["verdict"]
    if labels.get("briefed") is False:
        fields["caveats"].append("its publisher's agents are not briefed with it")
    if outdated_since is not None:
        fields["caveats"].append(f"{POSSIBLY_OUTDATED}: not refreshed since {outdated_since[:10]}")


def _redact_secrets(reason: str) -> str:
    """Redact credentials in a vote's reason, because objections are shown to every agent unprompted."""
    from cortex.base.sensitive import credentials, match

    return match.redact(reason, credentials.find(reason))


def shorten_nearby(content: str) -> str:
    if len(content) <= NEARBY_CHARS_MAX:
        return content
    from cortex.memory.facts.shortening import shorten_text  # most commands show no long fact

    return shorten_text(content, NEARBY_CHARS_MAX)


def read_nearby(tx: Tx, fact_ids: Iterable[str]) -> list[NearbyFact]:
    """Return these facts with shortened texts. Omit any that are not current or were resolved as false."""
    read = (
        f"SELECT p.name, substr(r.content, 1, {limits.RECALL_FACT_CHARS}), {audience.IS_PROPOSAL} {FROM}"
        f" WHERE r.fact_id = ? AND r.retired_at IS NULL AND {_NOT_FALSE}"
    )
    return [
        NearbyFact(id=fact_id, project=project, content=shorten_nearby(content), proposed=bool(is_proposal))
        for fact_id in fact_ids
        for project, content, is_proposal in tx.execute(read, (fact_id,))
    ]


def get_revision(tx: Tx, row_id: int) -> Fact:
    row = tx.execute(f"SELECT {COLUMNS} {FROM} WHERE r.id = ?", (row_id,)).fetchone()
    assert row is not None, f"revision row {row_id}"
    return decode_fact(row)


_ID_DIGITS = 32
_BY_FULL_ID = "SELECT id, erased_at, project_id FROM fact WHERE id = :first"
# Recent facts have no `tail` (id suffix) yet. Without INDEXED BY, SQLite would scan all facts to find them.
_BY_PARTIAL_ID = (
    "SELECT id, erased_at, project_id FROM fact WHERE id >= :first AND id < :past UNION"
    " SELECT id, erased_at, project_id FROM fact_by_tail WHERE tail >= :tail AND tail < :past_tail UNION"
    " SELECT id, erased_at, project_id FROM fact INDEXED BY fact_recent"
    " WHERE tail = '' AND replace(id, '-', '') GLOB :ending"
)


def resolve(tx: Tx, name: str, reach: ProjectAccess, *, forgotten: bool = False) -> str:
    """Resolve a full id, a unique prefix or suffix of at least 4 hex digits, or a fact number to a full id.

    Only accessible projects are searched. Raises Invalid for a malformed id, Conflict if several facts match, and
    NotFound if none does. A forgotten fact matches only if `forgotten` is true.
    """
    _refuse_message_id(tx, name, reach)
    if fact_numbers.may_be_computed(name):
        with suppress(NotFound):  # the digits may also be part of an id
            name = resolve(tx, f"#{name}", reach, forgotten=True)
    digits = to_hex(fact_numbers.expand_number(tx, name.strip(), reach))
    if not _HEX.fullmatch(digits) or len(digits) < limits.ID_PREFIX_CHARS_MIN:
        raise Invalid(
            f"{name[:60]!r} is not an id",
            f"pass an id, or at least its last {limits.ID_PREFIX_CHARS_MIN} hex digits, as shown by `cortex list`",
        )
    first = add_dashes(digits)
    backward = digits[::-1]
    within, bindings = reach.to_sql("name")
    inside = f"WHERE (SELECT {within} FROM project WHERE id = project_id)" if reach.limited else ""
    rows: list[Any] = tx.execute(
        f"SELECT id, erased_at FROM ({_BY_FULL_ID if len(digits) == _ID_DIGITS else _BY_PARTIAL_ID})"
        f" {inside} ORDER BY erased_at IS NOT NULL, id LIMIT 4",
        {**bindings, "first": first, "past": f"{first}g", "tail": backward, "past_tail": f"{backward}g",
         "ending": f"*{digits}"},
    ).fetchall()  # fmt: skip
    matches = [row[0] for row in rows if forgotten or row[1] is None]
    if len(matches) > 1:
        raise Conflict(
            f"ambiguous id {name!r}: it matches at least {len(matches)} facts, including {' and '.join(matches[:2])}",
            "pass more digits",
        )
    if matches:
        return str(matches[0])
    if rows:
        raise NotFound(
            f"fact {rows[0][0]} was forgotten at {rows[0][1]}", "its content is permanently erased", reason="forgotten"
        )
    if is_partial_short_id(name):
        raise NotFound(
            f"no such fact: {name}",
            "pass all 8 digits that `cortex list` and `cortex search` show",
            reason="unknown_fact",
        )
    raise NotFound(f"no such fact: {name}", "`cortex list` and `cortex search` show ids", reason="unknown_fact")


def _refuse_message_id(tx: Tx, name: str, reach: ProjectAccess) -> None:
    """Refuse the caller's own id for a user's message. One such as `1042` could match the end of another fact's id."""
    if reach.patterns is None or len(reach.patterns) != 1 or not is_user_project(reach.patterns[0]):
        return
    in_project = "project_id = (SELECT id FROM project WHERE name = :project)"
    values = {"project": reach.patterns[0], "name": name.encode(errors="replace").decode()}
    if query_value(tx, f"SELECT 1 FROM fact WHERE id = :name AND {in_project}", values):
        return
    has_id = f"""meta ->> '$."{MESSAGE_ID}"' = :name"""
    if query_value(tx, f"SELECT 1 FROM revision WHERE {in_project} AND {has_id} LIMIT 1", values):
        raise Invalid(
            f"{name[:60]!r} is your own id for a message, not a fact's id",
            "list the thread's messages with this `message_id`, and pass the result's `id`",
        )


def resolve_displayed_prefix(tx: Tx, name: str, reach: ProjectAccess) -> str:
    """Resolve the first digits of a displayed id. No index has them, so this reads all ids."""
    within, bindings = reach.to_sql("p.name")
    rows = tx.execute(
        "SELECT f.id FROM fact AS f JOIN project AS p ON p.id = f.project_id"
        f" WHERE instr(substr(f.id, -8), :digits) = 1 AND f.erased_at IS NULL AND {within} LIMIT 2",
        {**bindings, "digits": name.lower()},
    )
    return require_one_match(name, [str(fact_id) for (fact_id,) in rows])


def require_one_match(name: str, fact_ids: list[str]) -> str:
    if not fact_ids:
        raise NotFound(f"no such fact: {name}", "`cortex list` and `cortex search` show ids", reason="unknown_fact")
    if len(fact_ids) > 1:
        matches = " and ".join(map(shorten_id, fact_ids))
        raise Conflict(f"ambiguous id {name!r}: it matches {matches}", "pass more digits")
    return fact_ids[0]


def get_current(tx: Tx, fact_id: str, known_at: str | None = None) -> Fact:
    """Return the revision that was current at `known_at`. For None, return the newest, even if retracted."""
    clause, bindings = ("1", {}) if known_at is None else TimeView(None, known_at).build_known_sql("r")
    row = tx.execute(
        f"SELECT {COLUMNS} {FROM} WHERE r.fact_id = :id AND {clause} ORDER BY r.number DESC LIMIT 1",
        {**bindings, "id": fact_id},
    ).fetchone()
    if row is None:
        raise NotFound(f"fact {fact_id} had no current revision at {known_at}", "`cortex history` lists its revisions")
    return Fact(**decode_row(row, credits_git=False))  # ballots name the author that the ledger has


_HISTORY = f"SELECT {COLUMNS.replace(AUTHOR, 'r.actor')} {FROM} WHERE r.fact_id = ? ORDER BY r.number"


def read_history(tx: Tx, fact_id: str) -> list[Fact]:
    """Return every revision of a fact, oldest first, each with the agent that recorded it."""
    rows = tx.execute(_HISTORY, (fact_id,))
    return [Fact(**decode_row(row, credits_git=False)) for row in rows]


def list_by_key_prefix(tx: Tx, project: str, prefix: str, view: TimeView, limit: int = -1) -> list[Fact]:
    past = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    visible, bindings = view.to_sql()
    rows = tx.execute(
        f"SELECT {COLUMNS} {FROM} WHERE r.project_id = (SELECT id FROM project WHERE name = :project)"
        f" AND r.key >= :prefix AND r.key < :past AND {visible} ORDER BY r.key, r.id LIMIT :limit",
        {**bindings, "project": project, "prefix": prefix, "past": past, "limit": limit},
    )
    return [decode_fact(row) for row in rows]


class Filters(msgspec.Struct, frozen=True, kw_only=True):
    """Filters for lists and searches. If `projects` is None, all projects in `reach` are included.

    `vouched` excludes facts that a briefing sets apart. `hide_false` excludes facts that a person resolved as false.
    `without_documents` excludes those documents' uncorrected sections. `agent` matches the author, ignoring
    case. Without an `@`, it matches that agent on every machine. `viewpoint` excludes rules that do not apply there.
    `briefed` is the person whom a briefing or a prompt is for. It excludes others' preferences and proposals.
    With it, `hide_false` also excludes the facts that vouched agents have made disputed.
    `included` are those of the `projects` that the first one includes. Their tasks and episodes are excluded.
    """

    projects: tuple[str, ...] | None
    included: tuple[str, ...] = ()
    reach: ProjectAccess = EVERYWHERE
    types: tuple[str, ...] = ()
    tags: tuple[str, ...] = ()
    key: str | None = None
    thread: str | None = None
    verdicts: tuple[str, ...] = ()
    vouched: bool = False
    sessions: kept_sessions.Sessions = "with"
    hide_false: bool = False
    without_documents: tuple[str, ...] = ()
    without_tag: str | None = None
    without_ids: tuple[str, ...] = ()
    only_ids: tuple[str, ...] | None = None
    pinned: bool = False
    since: str | None = None
    until: str | None = None
    agent: str | None = None
    # Whether `agent` may also name a person or an API key, and then stands for all their agents.
    matches_person: bool = True
    source: str | None = None
    stale: Staleness | None = None
    meta: "MetaFilter | None" = None
    viewpoint: rule_scopes.Viewpoint | None = None
    briefed: str | None = None
    # For a briefing, whether the database may have reviewed projects. `build_sources` sets it.
    admit: Literal["open", "reviewed"] | None = None

    def include(self, names: tuple[str, ...]) -> "Filters":
        if not names:
            return self
        return msgspec.structs.replace(self, projects=(*(self.projects or ()), *names), included=names)

    def without_included(self) -> "Filters":
        if not self.included:
            return self
        names = tuple(name for name in self.projects or () if name not in self.included)
        return msgspec.structs.replace(self, projects=names, included=())

    def with_dates(self, since: str | None, until: str | None) -> "Filters":
        return msgspec.structs.replace(self, since=since and str(since), until=until and str(until))

    def without_false(self, known_at: str | None = None) -> "Filters":
        """Return these filters with false facts hidden. Queries of the past (`known_at`) still show them."""
        return msgspec.structs.replace(self, hide_false=known_at is None)

    def to_sql(self) -> tuple[str, dict[str, Any]]:
        """Return an SQL condition on `r` and `p`, and its bindings. A fact needs all `tags` and one of the `types`."""
        parts = [*kept_sessions.CONDITIONS[self.sessions]]
        bindings: dict[str, Any] = {}
        if self.projects is not None:
            parts.append(f"p.name IN ({_bind_placeholders('project', self.projects, bindings)})")
        if self.reach.limited:
            within, patterns = self.reach.to_sql("p.name")
            parts.append(within)
            bindings |= patterns
        if self.types:
            parts.append(f"r.type IN ({_bind_placeholders('type', self.types, bindings)})")
        names = _bind_values("tag", map(_build_tag_glob, self.tags), bindings)
        parts += [f"EXISTS (SELECT 1 FROM json_each(r.tags) WHERE value GLOB :{name})" for name in names]
        if self.verdicts:
            parts.append(f"{VERDICT} IN ({_bind_placeholders('verdict', self.verdicts, bindings)})")
        if self.meta is not None:
            parts.append(self.meta.sql)
            bindings.update(self.meta.bindings)
        if self.pinned:
            parts.append(f"r.fact_id IN ({pins.PINNED_IDS})")
        parts += [*self._build_exclusions(bindings), *([self.stale.to_sql(bindings)] if self.stale else [])]
        tests = {"key": "r.key =", "thread": "r.thread =", "since": "r.valid_from >=", "until": "r.valid_from <="}
        for name, test in tests.items():
            if (wanted := getattr(self, name)) is not None:
                parts.append(f"{test} :only_{name}")
                bindings[f"only_{name}"] = wanted
        return " AND ".join(parts) or "1", bindings

    def covers(self, tx: Tx, fact: Fact) -> bool:
        """Apply the filters on projects and `meta` to a fact that need not be in this database."""
        is_named = self.projects is None or fact.project in self.projects
        if not (is_named and self.reach.includes(fact.project)):
            return False
        if self.meta is None:
            return True
        bindings = dict(self.meta.bindings, meta=msgspec.json.encode(fact.meta).decode())
        return bool(query_integer(tx, f"SELECT {self.meta.sql} FROM (SELECT :meta AS meta) AS r", bindings))

    def _build_exclusions(self, bindings: dict[str, Any]) -> Iterator[str]:
        if self.included:
            is_work = f"r.type = 'task' OR r.type = '{kept_sessions.TYPE}' AND r.thread IS NULL"
            names = _bind_placeholders("included", self.included, bindings)
            yield f"NOT (({is_work}) AND r.project_id IN (SELECT id FROM project WHERE name IN ({names})))"
        if self.agent is not None:
            bindings["only_agent"] = self.agent
            yield f"({_BY_AGENT} OR {_BY_PERSON})" if self.matches_person else _BY_AGENT
        if self.source is not None:
            bindings["only_source"] = self.source
            yield "instr(lower(r.source), lower(:only_source))"
        admit = self.admit or (None if self.briefed is None else "reviewed")
        if self.vouched:
            yield f"NOT {build_apart_sql(may_be_reviewed=admit == 'reviewed')}"
        if self.hide_false:
            yield _NOT_FALSE if admit is None else f"{_get_disputed_sql(admit)} IS NOT 1 AND {_BRIEFED_BY_PUBLISHER}"
        if self.without_tag is not None:
            bindings["without_tag"] = self.without_tag
            yield "NOT EXISTS (SELECT 1 FROM json_each(r.tags) WHERE value = :without_tag)"
        if self.only_ids is not None:
            bindings["only_ids"] = msgspec.json.encode(self.only_ids).decode()
            yield "+r.fact_id IN (SELECT value FROM json_each(:only_ids))"  # the plus keeps the query's own index
        if self.without_ids:
            bindings["without_ids"] = msgspec.json.encode(self.without_ids).decode()
            yield "r.fact_id NOT IN (SELECT value FROM json_each(:without_ids))"
        if self.viewpoint is not None:
            bindings.update(self.viewpoint.bind())
            yield f"({rule_scopes.DISTANCE} <= {self.viewpoint.distance_max} OR {pins.IS_PINNED})"
        if self.briefed is not None:
            bindings["person"] = self.briefed
            yield audience.build_briefed_sql(self.briefed)
        if self.without_documents:
            names = _bind_placeholders("document", self.without_documents, bindings)
            yield f"(r.key IS NULL OR {_IS_REWRITTEN} OR substr(r.key, 1, instr(r.key, '#') - 1) NOT IN ({names}))"


def _get_disputed_sql(admit: str) -> str:
    if admit == "open":
        return _IS_DISPUTED
    from cortex.memory.admission import disputes  # most databases have no reviewed project

    return disputes.IS_DISPUTED


def _build_tag_glob(tag: str) -> str:
    from cortex.base.letter_case import build_glob  # imported late: most queries have no tag

    return build_glob(tag)


def _bind_values(stem: str, values: Iterable[str], bindings: dict[str, Any]) -> list[str]:
    params = {f"{stem}_{number}": entry for number, entry in enumerate(values)}
    bindings.update(params)
    return list(params)


def _bind_placeholders(stem: str, values: Iterable[str], bindings: dict[str, Any]) -> str:
    return ", ".join(f":{name}" for name in _bind_values(stem, values, bindings))


def list_ranked_facts(
    tx: Tx, filters: Filters, view: TimeView, *, ranks: Mapping[str, int], other: int, limit: int, chars: int
) -> list[Fact]:
    """Return facts ordered by type rank, then by most recent change. Their content is truncated to `chars`.

    `ranks` maps types to ranks, and `other` is the rank of all other types.
    """
    by_rank: dict[int, list[tuple[int, str]]] = defaultdict(list)
    for place, kind in list_types(tx, filters):
        by_rank[ranks.get(kind, other)].append((place, kind))
    chosen: list[int] = []
    for rank in sorted(by_rank):
        # The index is ordered within each project and type, so only the needed rows are read.
        rows = (row for place, kind in by_rank[rank] for row in _list_latest(tx, filters, view, place, kind, limit))
        chosen += [row_id for _, row_id in heapq.nlargest(limit - len(chosen), rows)]
        if len(chosen) == limit:
            break
    read = f"SELECT {build_columns(chars)} {FROM} WHERE r.id = ?"
    return [decode_fact(row) for row_id in chosen for row in tx.execute(read, (row_id,))]


def list_types(tx: Tx, filters: Filters) -> list[tuple[int, str]]:
    """Return a (project id, type) pair for every fact type that the filtered projects have or had."""
    within, bindings = Filters(projects=filters.projects, reach=filters.reach).to_sql()
    # This takes one index seek per type, however many facts there are.
    rows: Any = tx.execute(
        "WITH RECURSIVE held (place, kind) AS ("
        "SELECT p.id, (SELECT min(r.type) FROM revision AS r WHERE r.project_id = p.id)"
        f" FROM project AS p WHERE {within}"
        " UNION ALL SELECT place, (SELECT min(r.type) FROM revision AS r WHERE r.project_id = place AND r.type > kind)"
        " FROM held WHERE kind IS NOT NULL) SELECT place, kind FROM held WHERE kind IS NOT NULL",
        bindings,
    )
    return [(place, kind) for place, kind in rows if not filters.types or kind in filters.types]


def _list_latest(tx: Tx, filters: Filters, view: TimeView, place: int, kind: str, limit: int) -> list[Any]:
    """Return the sort key and row id of the most recently changed facts of one type in one project."""
    narrow, params = msgspec.structs.replace(filters, projects=None, reach=EVERYWHERE).to_sql()
    visible, bindings = view.to_sql()
    within = "r.project_id = :place AND r.type = :kind"
    named = {"place": place, "kind": kind}
    source = "FROM revision AS r"
    order = "r.id"
    if change_order.is_merged(tx):
        source = change_order.choose_source(tx, within, named)
        order = "r.rev"
    return tx.execute(
        f"SELECT {order}, r.id {source} WHERE {within} AND {narrow} AND {visible} ORDER BY {order} DESC LIMIT :limit",
        {**params, **bindings, **named, "limit": limit},
    ).fetchall()


def iter_facts(tx: Tx, filters: Filters, view: TimeView) -> Iterator[Fact]:
    """Yield all matching facts, least recently changed first."""
    narrow, params = filters.to_sql()
    visible, bindings = view.to_sql()
    source, order = (change_order.BY_REV, "r.rev") if change_order.is_merged(tx) else (FROM, "r.id")
    rows = tx.execute(
        f"SELECT {COLUMNS} {source} WHERE {narrow} AND {visible} ORDER BY {order}", {**params, **bindings}
    )
    return (decode_fact(row) for row in rows)


def count(tx: Tx, filters: Filters, *, as_of: str | None = None) -> int:
    """Count the unretracted facts that match. With `as_of`, count only those that are current at that time."""
    narrow, params = filters.to_sql()
    visible, bindings = TimeView(as_of).to_sql()
    return query_integer(tx, f"SELECT count(*) {FROM} WHERE {narrow} AND {visible}", params | bindings)


class Revision(msgspec.Struct, frozen=True):
    """A revision with its row id and flags.

    `holds`: it is visible in the time view. `voted`: it has votes. `apart`: a briefing would set it apart.
    """

    row_id: int
    fact: Fact
    holds: bool
    voted: bool
    apart: bool


def iter_revisions(tx: Tx, filters: Filters, view: TimeView, *, before: int, limit: int) -> Iterator[Revision]:
    """Yield current and retired revisions below the row `before`, newest first."""
    narrow, params = filters.to_sql()
    visible, bindings = view.to_sql()
    rows = tx.execute(
        f"SELECT r.id, {visible}, {APART}, {COLUMNS} {FROM}"
        f" WHERE {narrow} AND r.id < :before ORDER BY r.id DESC LIMIT :limit",
        {**params, **bindings, "before": before, "limit": limit},
    )
    return (
        Revision(row[0], decode_fact(row[3:]), holds=bool(row[1]), voted=row[-1] is not None, apart=bool(row[2]))
        for row in rows
    )


def find_row_id(tx: Tx, fact: Fact) -> int:
    return query_integer(tx, "SELECT id FROM revision WHERE fact_id = ? AND number = ?", (fact.id, fact.revision))


def find_neighbours(tx: Tx, fact: Fact, view: TimeView, distance: int) -> list[Fact]:
    """Return the turns up to `distance` positions before and after a fact in its thread, in order."""
    if fact.thread is None or fact.seq is None or distance == 0:
        return []
    visible, bindings = view.to_sql()
    if view.known_at is None:
        visible += f" AND {_NOT_FALSE}"
    wanted: Mapping[str, Any] = {
        **bindings, "project": fact.project, "thread": fact.thread, "id": fact.id, "low": fact.seq - distance,
        "high": fact.seq + distance,
    }  # fmt: skip
    rows = tx.execute(
        f"SELECT {COLUMNS} {FROM} WHERE p.name = :project AND r.thread = :thread AND r.seq BETWEEN :low AND :high"
        f" AND r.fact_id <> :id AND {visible} ORDER BY r.seq, r.rev LIMIT {4 * limits.CONTEXT_MAX}",
        wanted,
    )
    return [decode_fact(row) for row in rows]
