"""The audience of a fact in a database that several people use.

Everyone with access to a project can find its facts. A preference enters only its author's briefings and prompts,
unless it is pinned or comes from a file in git. Agents choose their own names, so a person is known by the credential.
"""

from typing import Any

from msgspec import structs

from cortex.base.subscribed_projects import PREFIX as SUBSCRIBED
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import marks
from cortex.memory.model import GIT_META_KEY, PERSON_KEY, PROPOSAL_KEY, TEAM_META_KEY, UNSHARED_KEY, Fact
from cortex.memory.state_records import HAS_HUB_POLICY

PREFERENCE = "preference"
# The API key that `cortex init` creates. It belongs to the database's owner.
FIRST_KEY = "first"
# The person who opens the database directly, or on one of its devices.
OWNER = ""
# The number of digits of a person's or API key's id that end the names of their agents.
HOLDER_ID_CHARS = 8

# True if revision `r` waits for admission to a reviewed project.
IS_PROPOSAL = f"""(r.meta -> '$."{PROPOSAL_KEY}"' IS NOT NULL)"""
# True unless it is a proposal by someone other than `:person`. On a device, OWNER's are those of the hub's owner.
IS_ADMITTED_FOR = f"""(NOT {IS_PROPOSAL} OR r.meta ->> '$."{PROPOSAL_KEY}".by' IS :person AND NOT {HAS_HUB_POLICY})"""

# True if it is in a subscribed project. A publisher sends only the preferences that are for everyone.
IS_COPY = f"((SELECT name FROM project WHERE id = r.project_id) GLOB '{SUBSCRIBED}*')"

_FILE_KEYS = (GIT_META_KEY, TEAM_META_KEY)
_IS_FROM_FILE = " OR ".join(f"""r.meta -> '$."{name}"' IS NOT NULL""" for name in _FILE_KEYS)
_KEY_HOLDER = f"nullif(a.key_name, '{FIRST_KEY}')"
_PERSON = f"ifnull((SELECT g.person_id FROM oauth_grant AS g WHERE g.id = a.key_id), {_KEY_HOLDER})"


def name_person(person_id: str | None, key_name: str | None) -> str:
    """Identify a caller. An API key counts by its name, so that replacing it keeps its holder's preferences."""
    if person_id is not None:
        return person_id
    return OWNER if key_name in (None, FIRST_KEY) else str(key_name)


def describe_person(tx: Tx, person: str) -> str:
    """Return the name of a person whom `name_person` has identified."""
    if person == OWNER:
        return "an agent of the database's owner"
    return str(query_value(tx, "SELECT name FROM person WHERE id = ?", (person,)) or person)


def build_preference_sql(*, is_owner: bool) -> str:
    """Return SQL that is true unless revision `r` is a preference for someone other than `:person`."""
    # The owner needs no sign-ins, so a hook can read a database that lacks their table.
    author = _build_author_sql(_KEY_HOLDER if is_owner else _PERSON)
    is_for_all = f"{_IS_FROM_FILE} OR {marks.IS_PINNED} OR {IS_COPY}"
    return f"(r.type <> '{PREFERENCE}' OR {author} = :person OR {is_for_all})"


def _build_author_sql(sender: str) -> str:
    """Return SQL for the person who first wrote the text of revision `r`. Changing a tag does not take it over."""
    recorded = f"""iif(written.number = 1, written.meta ->> '$."{PERSON_KEY}"', NULL)"""
    return (
        f"(SELECT coalesce({recorded}, {_build_sender_sql(sender)}, '{OWNER}') FROM revision AS written"
        " WHERE written.fact_id = r.fact_id AND written.content = r.content ORDER BY written.number LIMIT 1)"
    )


def _build_sender_sql(sender: str) -> str:
    """Return SQL for the person whose credential wrote the ledger entry of `written`, or NULL."""
    return (
        f"(SELECT iif(a.first <= written.idx AND NOT a.synced, {sender}, NULL) FROM attribution AS a"
        " WHERE a.origin = (SELECT origin FROM ledger_log WHERE id = written.log) AND a.last >= written.idx"
        " ORDER BY a.last LIMIT 1)"
    )


def find_author(tx: Tx, fact: Fact) -> str:
    query = f"SELECT {_build_author_sql(_PERSON)} FROM revision AS r WHERE r.fact_id = ? AND r.number = ?"
    return str(query_value(tx, query, (fact.id, fact.revision)))


def find_first_writer(tx: Tx, fact_id: str) -> str:
    """Return the person who stored a fact. The ledger shows this even after the fact is erased."""
    query = f"SELECT {_build_sender_sql(_PERSON)} FROM transactions AS written WHERE subject = ? AND kind = 'fact'"
    return str(query_value(tx, query, (fact_id,)) or OWNER)


def record_author(tx: Tx, fact: Fact) -> Fact:
    """Record the author of a preference before it gets a new id, so that the copy keeps them."""
    if fact.type != PREFERENCE or is_user_project(fact.project):
        return fact
    has_other_keys = query_value(tx, "SELECT 1 FROM api_key WHERE name <> ? LIMIT 1", (FIRST_KEY,))
    if not (has_other_keys or has_other_writers(tx)):
        return fact
    return structs.replace(fact, meta={**(fact.meta or {}), PERSON_KEY: find_author(tx, fact)})


def has_other_writers(tx: Tx) -> bool:
    """Check whether anything was written with an API key. If not, every preference is the owner's."""
    if not tx.table_exists("main", "attribution"):  # a hook reads a database without migrating it
        return False
    return query_value(tx, "SELECT 1 FROM attribution LIMIT 1") is not None


def may_have_others_facts(tx: Tx) -> bool:
    """Check whether a fact may be for someone other than the owner. An import can bring a colleague's proposal."""
    return has_other_writers(tx) or has_proposals(tx)


def has_proposals(tx: Tx) -> bool:
    # The condition is that of the index of proposals, which an earlier schema lacks.
    query = f"""SELECT 1 FROM revision WHERE instr(meta, '"{PROPOSAL_KEY}"') AND retired_at IS NULL LIMIT 1"""
    return tx.table_exists("main", "admission_policy") and query_value(tx, query) is not None


def is_personal(fact: Fact) -> bool:
    """Check whether only its author is briefed with a fact."""
    is_from_file = any(name in (fact.meta or ()) for name in _FILE_KEYS)
    return fact.type == PREFERENCE and not (fact.pinned or is_from_file or fact.project.startswith(SUBSCRIBED))


def is_preference_type(kind: str | None) -> bool:
    """Check a requested type. It gets its usual spelling only in the database that stores the fact."""
    return kind is not None and kind.casefold() == PREFERENCE


def list_deferred(meta: dict[str, Any] | None) -> list[str]:
    """List the shared facts that a private one replaces once it is shared."""
    ids = (meta or {}).get(UNSHARED_KEY)
    return [name for name in ids if isinstance(name, str)] if isinstance(ids, list) else []
