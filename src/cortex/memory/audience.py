"""The audience of a fact in a database that several people use.

Everyone with access to a project can find its facts. A preference enters only its author's briefings and prompts,
unless it is pinned or comes from a file in git. Agents choose their own names, so a person is known by the credential.
"""

from cortex.db.connect import Tx, query_value
from cortex.memory import pins
from cortex.memory.model import GIT_META_KEY, TEAM_META_KEY, Fact

PREFERENCE = "preference"
# The API key that `cortex init` creates. It belongs to the database's owner.
FIRST_KEY = "first"
# The person who opens the database directly, or on one of its devices.
OWNER = ""

_FILE_KEYS = (GIT_META_KEY, TEAM_META_KEY)
_IS_FROM_FILE = " OR ".join(f"""r.meta -> '$."{name}"' IS NOT NULL""" for name in _FILE_KEYS)
_KEY_HOLDER = f"nullif(a.key_name, '{FIRST_KEY}')"
_SIGNED_IN = "(SELECT g.person_id FROM oauth_grant AS g WHERE g.id = a.key_id)"


def name_person(person_id: str | None, key_name: str | None) -> str:
    """Identify a caller. An API key counts by its name, so that replacing it keeps its holder's preferences."""
    if person_id is not None:
        return person_id
    return OWNER if key_name in (None, FIRST_KEY) else str(key_name)


def build_briefed_sql(person: str) -> str:
    """Return SQL that is true if revision `r` may enter the briefings of `person`, who is bound as `:person`."""
    # The owner needs no sign-ins, so a hook can read a database that lacks their table.
    holder = _KEY_HOLDER if person == OWNER else f"ifnull({_SIGNED_IN}, {_KEY_HOLDER})"
    # The author is whoever first wrote this text. Changing a tag does not take a preference over.
    author = (
        f"(SELECT (SELECT iif(a.first <= written.idx AND NOT a.synced, {holder}, NULL) FROM attribution AS a"
        " WHERE a.origin = (SELECT origin FROM ledger_log WHERE id = written.log) AND a.last >= written.idx"
        " ORDER BY a.last LIMIT 1) FROM revision AS written"
        " WHERE written.fact_id = r.fact_id AND written.content = r.content ORDER BY written.number LIMIT 1)"
    )
    return f"(r.type <> '{PREFERENCE}' OR ifnull({author}, '') = :person OR {_IS_FROM_FILE} OR {pins.IS_PINNED})"


def has_other_writers(tx: Tx) -> bool:
    """Check whether anything was written with an API key. If not, every preference is the owner's."""
    return query_value(tx, "SELECT 1 FROM attribution LIMIT 1") is not None


def is_personal(fact: Fact) -> bool:
    """Check whether only its author is briefed with a fact."""
    is_from_file = any(name in (fact.meta or ()) for name in _FILE_KEYS)
    return fact.type == PREFERENCE and not (fact.pinned or is_from_file)
