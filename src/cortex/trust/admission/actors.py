"""The actors of the ledger's admission marks. The server derives them from the credential.

An agent's name cannot contain a colon, so no caller can act under one of these.
"""

from typing import Literal

BY_VOTES = "server:votes"


def name_admitter(
    role: Literal["maintainer", "publisher", "checker"], person_id: str | None, key_name: str | None
) -> str:
    """Name the caller who admits facts. Both ids are None for the database's owner."""
    if person_id is not None:
        return f"{role}:person:{key_name}:{person_id[:8]}"
    return f"{role}:owner" if key_name is None else f"{role}:key:{key_name}"


def read_checker_name(actor: str) -> str | None:
    """Return the name of the API key, if the actor of an admission mark is a checker."""
    role, _, name = actor.partition(":key:")
    return name if role == "checker" else None


def describe_admitter(actor: str) -> str:
    """Turn the actor of an admission mark into words."""
    match actor.split(":", 2):
        case ["server", "votes"]:
            return "colleagues' votes"
        case [_, "owner"]:
            return "the database's owner"
        case [role, "key", name]:
            return f"the {role} with the API key {name}"
        case [role, "person", name_and_id]:
            return f"the {role} {name_and_id.rpartition(':')[0]}"
    return actor
