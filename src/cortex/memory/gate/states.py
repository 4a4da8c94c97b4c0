"""The states of a fact, the purposes that each one is withheld from, and the SQL that withholds it."""

from functools import lru_cache
from typing import Literal, NamedTuple, assert_never

from cortex.ledger.mark_entries import PIN, REPEATED, REWOUND, SOURCE_TURN, is_of_kind_sql
from cortex.memory.facts import marks
from cortex.memory.facts.application_data import EDITED_AT, HIDDEN_PREFIX, PROGRESS_TYPE
from cortex.memory.gate import audience
from cortex.memory.gate.tally_sql import NOT_FALSE
from cortex.memory.gate.unvouched import build_apart_sql
from cortex.memory.model import PUBLISHER_KEY
from cortex.sessions.kept import turns

# told: an agent gets the fact without asking for it, as in a briefing or with a prompt.
# asked: a search, or another question about the facts.
# derived: the fact's text goes into something that has no place for its labels, such as a pattern or a graph's edge.
# published: a subscriber copies the fact.
# maintenance: the memory itself is listed, shown, exported, reviewed or repaired.
Purpose = Literal["told", "asked", "derived", "published", "maintenance"]

# The states that keep a fact from some readers.
Withheld = Literal[
    "false",  # a person has resolved it as false
    "disputed",  # vouched agents have voted it down
    "unbriefed copy",  # a subscribed copy that its publisher's own agents are not briefed with
    "source withheld",  # a pattern with an episode that nothing may be derived from
    "proposed",
    "another's proposal",
    "another's preference",
    "unvouched",
    "turn",  # a turn of a kept conversation
    "rewound",  # a turn that the user seems to have taken back, or a fact that came only from such turns
    "hidden message",  # a user's message from which a deleted fact came, or the reply to one
]

# The states that follow from votes. They do not apply to a query of the past.
BY_VOTES: frozenset[Withheld] = frozenset({"false", "disputed", "unbriefed copy", "source withheld"})
# Turns never fill a briefing, a list, the review, the graph or an export. Only a pointer, a search, `show`, `forget`
# and the record of what an agent received ask for them, with `admit_turns`. Only code that erases or stores asks for
# what is rewound, with `admit_rewound`.
ALWAYS: frozenset[Withheld] = frozenset({"turn", "rewound"})
# The states that depend on who reads.
BY_PERSON: frozenset[Withheld] = frozenset({"another's proposal", "another's preference"})

# A briefing sets unvouched facts apart. Its parts that cannot do so withhold them too. A session is corrected when one
# of its facts gets a label of `told`, and the labels of `derived` go with a fact's text wherever it is quoted.
WITHHELD: dict[Purpose, frozenset[Withheld]] = {
    "told": ALWAYS | BY_VOTES | BY_PERSON | {"hidden message"},
    "asked": ALWAYS | {"false", "source withheld", "hidden message"},
    "derived": ALWAYS | BY_VOTES | {"proposed", "another's preference", "unvouched", "hidden message"},
    "published": ALWAYS | {"false", "proposed", "another's preference"},
    "maintenance": ALWAYS,
}
# The states that keep an episode out of patterns, which are the same for every person. An unvouched agent's text could
# otherwise reach briefings inside a pattern with a trusted author.
OF_SOURCES = WITHHELD["derived"] - BY_PERSON - {"source withheld", "unbriefed copy", "hidden message"}

# The id that revision `r` had before any export and import. The subquery is too slow to run for every message.
_ORIGINAL_ID = (
    "iif(r.number = 1 AND NOT instr(r.meta, 'imported'), r.fact_id,"
    " (SELECT ifnull(o.meta ->> '$.imported.id', o.fact_id) FROM revision AS o"
    " WHERE o.number = 1 AND o.fact_id = r.fact_id))"
)
IS_NOT_HIDDEN = (
    "(r.thread IS NULL OR NOT EXISTS (SELECT 1 FROM revision AS h WHERE h.project_id = r.project_id"
    f" AND h.key = '{HIDDEN_PREFIX}' || {_ORIGINAL_ID} AND +h.type = '{PROGRESS_TYPE}'"
    f""" AND ifnull(h.meta ->> '$."{EDITED_AT}"', '') >= ifnull(r.meta ->> '$."{EDITED_AT}"', '')))"""
)

HAS_REWINDS = f"EXISTS (SELECT 1 FROM transactions AS m WHERE {is_of_kind_sql(REWOUND)})"
# The number of texts, pins, repeats and source turns of the fact with this id. A REWOUND mark lapses if it grows, so
# the mark cannot hide what the user states again or edits, even on another machine.
CHANGE_COUNT = (
    "((SELECT count(DISTINCT salt) FROM revision WHERE fact_id = {id})"
    " + (SELECT count(*) FROM transactions WHERE subject"
    f" IN ({', '.join(f"'{mark}' || substr({{id}}, 9)" for mark in (PIN, REPEATED, SOURCE_TURN))})))"
)
_MARKED_ID = f"""iif(r.type = '{turns.TYPE}', r.meta ->> '$."{turns.ORIGIN_KEY}"', r.fact_id)"""
IS_NOT_REWOUND = (
    f"iif({HAS_REWINDS}, (SELECT hex(substr(m.digest, 25)) >= printf('%016X', {CHANGE_COUNT.format(id='r.fact_id')})"
    f" FROM transactions AS m WHERE m.subject = '{REWOUND}' || substr({_MARKED_ID}, 9) AND {marks.COUNTS}"
    " ORDER BY m.digest DESC LIMIT 1) IS NOT 1, 1)"
)


class DatabaseTraits(NamedTuple):
    """The states that no fact of a database has, and whether it has rules of admission. They shorten the SQL."""

    absent: frozenset[Withheld] = frozenset()
    may_be_reviewed: bool = True


@lru_cache(maxsize=256)
def build_conditions(withheld: frozenset[Withheld], traits: DatabaseTraits, *, is_owner: bool) -> tuple[str, ...]:
    """Return SQL conditions that hold if revision `r` has none of these states. The reader is bound as `:person`."""
    states = withheld - traits.absent
    if "disputed" in states:  # its condition covers the false facts
        states -= {"false"}
    return tuple(_build_condition(state, traits, is_owner=is_owner) for state in sorted(states))


def _build_condition(state: Withheld, traits: DatabaseTraits, *, is_owner: bool) -> str:
    match state:
        case "false":
            condition = NOT_FALSE
        case "disputed":
            condition = f"{_get_disputed_sql(traits)} IS NOT 1"
        case "unbriefed copy":
            condition = f"""(r.meta -> '$."{PUBLISHER_KEY}".briefed' IS NOT 'false' OR NOT {audience.IS_COPY})"""
        case "source withheld":
            # `Reader.adapt_to` lists them. Until then, no pattern is known to be supported.
            is_listed = "r.fact_id IN (SELECT value FROM json_each(:unsupported))"
            condition = f"(r.type <> 'pattern' OR :unsupported IS NOT NULL AND NOT {is_listed})"
        case "proposed":
            condition = f"NOT {audience.IS_PROPOSAL}"
        case "another's proposal":
            condition = audience.IS_ADMITTED_FOR
        case "another's preference":
            condition = audience.build_preference_sql(is_owner=is_owner)
        case "unvouched":
            condition = f"NOT {build_apart_sql(may_be_reviewed=traits.may_be_reviewed)}"
        case "turn":
            condition = turns.IS_NO_TURN
        case "rewound":
            condition = IS_NOT_REWOUND
        case "hidden message":
            condition = IS_NOT_HIDDEN
        case _:
            assert_never(state)
    return condition


def _get_disputed_sql(traits: DatabaseTraits) -> str:
    from cortex.trust.admission import disputes  # most databases have no votes

    return disputes.IS_DISPUTED if traits.may_be_reviewed else disputes.IS_DISPUTED_IF_OPEN
