"""A caller's rights in reviewed projects."""

from typing import Literal, NamedTuple

from cortex.db.connect import Tx
from cortex.memory.gate.audience import name_person
from cortex.trust.admission import policy

BY_VOTES = "server:votes"


class ProjectWriter(NamedTuple):
    """A caller, as its credential shows it. Both ids are None for the database's owner."""

    person_id: str | None
    key_name: str | None
    is_admin: bool
    is_model: bool
    is_maintainer: bool
    # True if the running operation imports files.
    is_publishing: bool = False
    # True if an agent chose the request, unlike a hook, which imports only the files that a person has set up.
    is_for_model: bool = False
    # Set while the server admits a proposal on its own authority, for votes or for a checker.
    admitter: str | None = None

    @property
    def person(self) -> str:
        return name_person(self.person_id, self.key_name)

    def may_publish(self, tx: Tx, project: str) -> bool:
        """Check whether the caller's files are admitted. A server cannot check that they come from the team's git."""
        if not policy.is_reviewed(tx, project):
            return True
        return not self.is_for_model and self._is_publisher(tx, project)

    def _is_publisher(self, tx: Tx, project: str) -> bool:
        return self.is_admin or (self.person_id is None and self.key_name in policy.list_publishers(tx, project))

    def may_review(self, tx: Tx, project: str) -> bool:
        """Check whether the person can probably review, since a maintainer may give their agents only `write`."""
        if self._is_publisher(tx, project):
            return True
        query = "SELECT 1 FROM oauth_grant JOIN api_key USING (id) WHERE person_id = ? AND scope = 'admin' LIMIT 1"
        return tx.execute(query, (self.person_id,)).fetchone() is not None

    def name_admitter(self, tx: Tx, project: str) -> str | None:
        """Return the name under which the caller's changes to a reviewed project are admitted, or None."""
        if self.admitter is not None:
            return self.admitter
        if self.is_maintainer:
            return name_admitter("maintainer", self.person_id, self.key_name)
        if self.is_publishing and self.may_publish(tx, project):
            return name_admitter("publisher", self.person_id, self.key_name)
        return None


# The actors of the ledger's admission marks. The server derives them from the credential. An agent's name cannot
# contain a colon, so no caller can act under one of these.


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
