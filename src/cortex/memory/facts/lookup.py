"""The columns of a fact, and its lookup by a full or partial id. Reads on behalf of a reader are in `gate`."""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, get_args

import msgspec

from cortex.base import limits, rule_scopes, times
from cortex.base.ids import add_dashes, is_partial_short_id, shorten_id, to_hex
from cortex.base.quoting import abridge
from cortex.base.subscribed_projects import PREFIX as SUBSCRIBED
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Conflict, Invalid, NotFound
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.mark_entries import COPY_OUTDATED, REPEATED, is_of_kind_sql
from cortex.memory.facts import marks
from cortex.memory.facts.application_data import MESSAGE_ID
from cortex.memory.gate import labels
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.states import IS_NOT_REWOUND
from cortex.memory.gate.tally_sql import SAME_STATEMENT, select_tally
from cortex.memory.gate.time_view import TimeView
from cortex.memory.gate.unvouched import build_unvouched_sql
from cortex.memory.model import (
    GIT_META_KEY,
    PROPOSAL_KEY,
    PUBLISHER_KEY,
    SHARED_AS_KEY,
    TEAM_META_KEY,
    Fact,
    Objection,
    get_git_state,
)
from cortex.trust.votes import tally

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
SENDER = (
    "(SELECT iif(a.first <= {r}.idx, a.key_name, NULL) FROM attribution AS a"
    " WHERE a.origin = (SELECT origin FROM ledger_log WHERE id = {r}.log) AND a.last >= {r}.idx"
    " ORDER BY a.last LIMIT 1)"
)
# For a fact with a git author, a line break and the first sender of its text. A server cannot check git itself.
_REPORTER = (
    """iif(instr(r.meta, '"author"'),"""
    f" ifnull((SELECT char(10) || {SENDER.format(r='sent')}"
    " FROM revision AS sent WHERE sent.fact_id = r.fact_id AND sent.content = r.content"
    f" AND {GIT_AUTHOR.replace('r.meta', 'sent.meta')} = {GIT_AUTHOR}"
    " ORDER BY sent.number LIMIT 1), ''), '')"
)
VIA_KEY = " via key "
# The latest mark on whether the subscribed project `p` is out of date, or NULL.
OUTDATED_MARK = (
    f"iif(p.name GLOB '{SUBSCRIBED}*', (SELECT max(m.digest) FROM transactions AS m"
    f" WHERE {is_of_kind_sql(COPY_OUTDATED)} AND m.project = p.name), NULL)"
)


# The time at which a fact was last stated. A repeat is a mark (`marks.py`). A revision would begin a new tally, and
# could win against another machine's edit.
MARKS_OF_FACT = f"FROM transactions WHERE subject = '{REPEATED}' || substr({{}}, 9)"
# The last repeat of revision `r`, or NULL. The mark's value is in microseconds, and SQLite reads hexadecimal as JSON5.
REPEATED_AT = (
    "(SELECT min(ts, strftime('%FT%T', us / 1000000, 'unixepoch') || printf('.%06dZ', us % 1000000)) FROM"
    f" (SELECT ts, ('0x' || hex(substr(digest, 25))) ->> '$' AS us {MARKS_OF_FACT.format('r.fact_id')}"
    " AND ts < ifnull(r.retired_at, '~') ORDER BY ts DESC, digest DESC LIMIT 1))"
)
# The same as `Fact.stated_at`.
STATED_AT = f"max(r.valid_from, ifnull({REPEATED_AT}, ''))"
COLUMNS = (
    f"r.fact_id, p.name, {FIELD_COLUMNS}, r.recorded_at, r.retired_at, r.number, {AUTHOR} || {_REPORTER},"
    f" {marks.IS_PINNED}, {REPEATED_AT}, {OUTDATED_MARK}, {_VOTES}"
)

_SUFFIX_DIGITS = 13
# Computed numbers range from this value to 2**53. They exceed all CORTEX 4 numbers and are exact in JSON.
_COMPUTED_FROM: int = 16**_SUFFIX_DIGITS
# Eight digits without `#` are a short id, not a number.
_NUMBER = re.compile(r"#[0-9]{1,16}|[1-9][0-9]{0,6}")


def build_columns(chars: int) -> str:
    """Return COLUMNS with the content cut to `chars`. Text with a NUL is not cut, since substr stops at NUL.

    A team fact is not cut either, because its text is compared with the checksum of its file.
    """
    short = f"octet_length(r.content) <= {chars} OR instr(r.content, char(0)) OR instr(r.meta, '{TEAM_META_KEY}')"
    return COLUMNS.replace("r.content", f"CASE WHEN {short} THEN r.content ELSE substr(r.content, 1, {chars}) END", 1)


REVISIONS = "revision AS r JOIN project AS p ON p.id = r.project_id"
FROM = f"FROM {REVISIONS}"

_decode_tags = msgspec.json.Decoder(list[str]).decode
_decode_meta = msgspec.json.Decoder(dict[str, Any]).decode


_ROW = ("id", "project", *FACT_FIELDS, "recorded_at", "retired_at", "revision", "actor", "pinned", "repeated_at")


def decode_fact(row: tuple[Any, ...]) -> Fact:
    return Fact(**decode_row(row))


def decode_row(row: tuple[Any, ...], *, credits_git: bool = True) -> dict[str, Any]:
    """Decode COLUMNS. With `credits_git`, `actor` is the author in git if there is one, which is only for display."""
    fields = dict(zip(_ROW, row))  # noqa: B905  # the last two columns are handled below
    fields["tags"], fields["pinned"] = _decode_tags(fields["tags"]), bool(fields["pinned"])
    marks: list[labels.Label] = []
    if fields["meta"] is not None:
        fields["meta"] = _decode_meta(fields["meta"])
        fields["actor"], _, reporter = fields["actor"].partition("\n")
        if SHARED_AS_KEY in fields["meta"] and _HEX.fullmatch(ending := str(fields["meta"][SHARED_AS_KEY])[-8:]):
            marks = [labels.make_label("unshared edit", ending)]
        author = None
        if TEAM_META_KEY in fields["meta"]:
            from cortex.documents.stored import team  # most memories have no team facts

            marks = team.list_labels(fields["content"], fields["meta"])
            author = team.find_author(fields["content"], fields["meta"])
        elif name := get_git_state(fields["meta"]).get("author"):
            author = f"git:{name}"
        if PROPOSAL_KEY in fields["meta"]:
            marks = [labels.make_label("proposed")]
        if PUBLISHER_KEY in fields["meta"] and (stated := read_publisher_labels(fields["project"], fields["meta"])):
            marks += _apply_publisher_labels(fields, stated, read_outdated_time(row[-2]))
            author = f"{author or stated.get('author')} via subscription"
        if credits_git and author:
            fields["actor"] = author + VIA_KEY + reporter if reporter else author
    if fields["source"] and (
        label := rule_scopes.describe_fields(fields["project"], fields["key"], fields["source"], fields["meta"])
    ):
        marks.insert(0, labels.Label("widened" if label == rule_scopes.WIDENED else "scoped", label))
    if marks:
        fields |= labels.to_fields(marks)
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
    stated = (meta or {}).get(PUBLISHER_KEY)
    return stated if project.startswith(SUBSCRIBED) and isinstance(stated, dict) else None


def read_outdated_time(mark: object) -> str | None:
    micros = int.from_bytes(mark[24:]) if isinstance(mark, bytes) else 0
    return times.from_micros(micros) if micros else None


def _apply_publisher_labels(
    fields: dict[str, Any], stated: Mapping[str, Any], outdated_since: str | None
) -> list[labels.Label]:
    """Set the publisher's verdict, and return the copy's labels."""
    if stated.get("verdict") in get_args(tally.Verdict):
        fields["verdict"] = stated["verdict"]
    marks = []
    if stated.get("briefed") is False:
        marks.append(labels.make_label("unbriefed copy"))
    if outdated_since is not None:
        marks.append(labels.make_label("outdated copy", outdated_since[:10]))
    return marks


def _redact_secrets(reason: str) -> str:
    """Redact credentials in a vote's reason, because objections are shown to every agent unprompted."""
    from cortex.base.sensitive import credentials, match

    return match.redact(reason, credentials.find(reason))


def read_objection(tx: Tx, row_id: int) -> str | None:
    """Return the complete reason of a revision's objection."""
    query = f"SELECT {select_tally(OBJECTION, 'v.objection')} ->> 1 FROM revision AS r WHERE r.id = ?"
    reason = query_value(tx, query, (row_id,))
    return None if reason is None else _redact_secrets(str(reason))


def shorten_nearby(content: str) -> str:
    if len(content) <= NEARBY_CHARS_MAX:
        return content
    from cortex.memory.facts.shortening import shorten_text  # most commands show no long fact

    return shorten_text(content, NEARBY_CHARS_MAX)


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
_IS_REWOUND = f"SELECT 1 FROM revision AS r WHERE r.fact_id = ? AND r.number = 1 AND NOT {IS_NOT_REWOUND}"


def resolve(tx: Tx, name: str, reach: ProjectAccess, *, forgotten: bool = False, rewound: bool = False) -> str:
    """Resolve a full id, a unique prefix or suffix of at least 4 hex digits, or a fact number to a full id.

    Only accessible projects are searched. Raises Invalid for a malformed id, Conflict if several facts match, and
    NotFound if none does. A fact that is `forgotten`, or hidden because it is `rewound`, matches only on request.
    """
    _refuse_message_id(tx, name, reach)
    if _may_be_computed(name):
        with suppress(NotFound):  # the digits may also be part of an id
            name = resolve(tx, f"#{name}", reach, forgotten=True, rewound=rewound)
    digits = to_hex(_expand_number(tx, name.strip(), reach))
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
    rows = [row for row in rows if rewound or not query_value(tx, _IS_REWOUND, (row[0],))]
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


def find_row_id(tx: Tx, fact: Fact) -> int:
    return query_integer(tx, "SELECT id FROM revision WHERE fact_id = ? AND number = ?", (fact.id, fact.revision))


# Numeric fact ids, as used by CORTEX 4. A fact imported from CORTEX 4 has its number in `meta`, so the number survives
# export and replication. Any other fact's number is computed from the last 52 bits of its id, so nothing is stored and
# every node agrees.


def get_fact_number(fact: Fact) -> int:
    """Return a number that `_expand_number` resolves to this fact."""
    earlier = (fact.meta or {}).get("cortex4")
    if isinstance(earlier, dict) and type(earlier.get("id")) is int and 0 <= earlier["id"] < _COMPUTED_FROM:
        return int(earlier["id"])
    return _COMPUTED_FROM + int(to_hex(fact.id)[-_SUFFIX_DIGITS:], 16)


def _may_be_computed(name: str) -> bool:
    """Check whether a name without `#` is in the range of computed numbers."""
    return len(name) == len(str(_COMPUTED_FROM)) and name.isdecimal() and int(name) // _COMPUTED_FROM == 1


def _expand_number(tx: Tx, name: str, reach: ProjectAccess) -> str:
    """Resolve a fact number to an id or id suffix. Any other name is returned unchanged.

    If any fact has a CORTEX 4 number, an unknown number raises NotFound. It is never tried as a partial id, because
    repeating `forget 1234` could then erase a second fact.
    """
    if not _NUMBER.fullmatch(name):
        return name
    number = int(name.removeprefix("#"))
    if number // _COMPUTED_FROM == 1:
        return f"{number - _COMPUTED_FROM:0{_SUFFIX_DIGITS}x}"
    within, bindings = reach.to_sql("name")
    numbered = """FROM revision AS r WHERE instr(r.meta, '"cortex4":')"""
    if reach.limited:
        numbered += f" AND r.project_id IN (SELECT id FROM project WHERE {within})"
    rows = tx.execute(
        f"SELECT r.fact_id {numbered} AND instr(r.meta, :number) AND (r.meta ->> '$.cortex4.id' = :number"
        " OR :number IN (SELECT value FROM json_each(r.meta, '$.cortex4.duplicate_ids')))",
        {**bindings, "number": number},
    )
    ids = sorted({str(row[0]) for row in rows})
    if len(ids) > 1:
        raise Conflict(
            f"ambiguous number {number}: it matches {len(ids)} facts, including {' and '.join(ids[:2])}",
            "pass the id instead",
        )
    if not ids and (
        name.startswith("#") or query_value(tx, f"SELECT 1 {numbered} AND r.meta ->> '$.cortex4.id' LIMIT 1", bindings)
    ):
        raise NotFound(f"no fact has the number {number}", "if you meant an id, pass its last 8 hex digits")
    return ids[0] if ids else name
