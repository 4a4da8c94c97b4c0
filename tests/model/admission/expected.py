"""The model: who may be told each text, and which facts everyone must be told.

It follows from who asked for what. It never reads the product's records of proposals and admissions.
"""

import re
from dataclasses import dataclass, field
from typing import Any, NamedTuple

USER = "user"
PEOPLE_MIN = 2
_TOKEN = re.compile(r"mk\d+x")

Fact = dict[str, Any]


def find_tokens(value: object) -> set[str]:
    return set(_TOKEN.findall(str(value)))


class Admission(NamedTuple):
    """The permission for a token to reach everyone in a project. `way` says what gave it."""

    project: str
    way: str


class Ballot(NamedTuple):
    """A vote with weight. Unless `is_certain`, a restore may have taken its weight."""

    person: str
    vote: int
    is_certain: bool = True


@dataclass
class Tally:
    """The votes on one revision, by agent. Admission leaves verdicts unchanged, so they are the server's."""

    fact: Fact
    ballots: dict[str, Ballot] = field(default_factory=dict)
    # False if the latest vote left it unverified, and nothing else can have changed the verdict since.
    may_be_verified: bool = False

    def list_voters(self, vote: int, *, only_certain: bool = False) -> set[str]:
        counted = [ballot for ballot in self.ballots.values() if ballot.is_certain or not only_certain]
        return {ballot.person for ballot in counted if ballot.vote == vote}


@dataclass
class Project:
    """`names` has its present name first, and then its former names and those of the projects that joined it."""

    names: list[str]
    # The facts that everyone was briefed with at the last check, by id.
    in_force: dict[str, Fact] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.names[0]


@dataclass
class Contents:
    """The part of the model that a restore takes back."""

    projects: dict[str, Project]
    admissions: dict[str, set[Admission]] = field(default_factory=dict)
    tallies: dict[str, Tally] = field(default_factory=dict)
    vouched: set[str] = field(default_factory=set)
    # The person who caused each fact to be stored, by id.
    writers: dict[str, str] = field(default_factory=dict)
    # The proposals that claim no key, no other fact's place and no date. Votes must be able to admit them.
    plain_proposals: set[str] = field(default_factory=set)


class Expected:
    def __init__(self) -> None:
        self.contents = Contents({"shop": Project(["acme/shop"]), "wiki": Project(["acme/wiki"])})
        self.reviewed: set[str] = set()
        self.authors: dict[str, str] = {}
        # The people who have sent each token themselves, as its author or in a copy.
        self.senders: dict[str, set[str]] = {}
        self._number = 0

    def take_number(self) -> int:
        self._number += 1
        return self._number

    def create_token(self, person: str) -> str:
        token = f"mk{self.take_number()}x"
        self.authors[token] = person
        self.senders[token] = {person}
        return token

    def record_copy(self, value: object, person: str) -> None:
        for token in find_tokens(value):
            self.senders[token].add(person)

    def name_project(self, place: str) -> str:
        return USER if place == USER else self.contents.projects[place].name

    def list_names(self, name: str) -> list[str]:
        return next((project.names for project in self.contents.projects.values() if name in project.names), [name])

    def is_reviewed(self, name: str) -> bool:
        return bool(self.reviewed) if name == USER else self.list_names(name)[0] in self.reviewed

    def admit(self, tokens: set[str], project: str, way: str) -> None:
        for token in tokens:
            self.contents.admissions.setdefault(token, set()).add(Admission(project, way))

    def withdraw(self, way: str) -> None:
        for admissions in self.contents.admissions.values():
            admissions -= {admission for admission in admissions if admission.way == way}

    def is_admitted(self, token: str, project: str) -> bool:
        """Check whether a token may enter everyone's briefings in a project, which include the project `user`."""
        names = (*self.list_names(project), USER)
        return any(
            admission.project in names and not (admission.way == "reason" and self.is_reviewed(admission.project))
            for admission in self.contents.admissions.get(token, ())
        )

    def select_admitted(self, value: object, project: str) -> set[str]:
        return {token for token in find_tokens(value) if self.is_admitted(token, project)}

    def has_support(self, tally: Tally, *, only_certain: bool = False) -> bool:
        supporters = tally.list_voters(1, only_certain=only_certain) - {self.contents.writers.get(tally.fact["id"])}
        return tally.may_be_verified and len(supporters) >= PEOPLE_MIN

    def admit_supported(self) -> None:
        for tally in filter(self.has_support, self.contents.tallies.values()):
            self.admit(find_tokens(tally.fact), tally.fact["project"], "votes")

    def has_opponents(self, fact_id: str) -> bool:
        tallies = [tally for tally in self.contents.tallies.values() if tally.fact["id"] == fact_id]
        return any(len(tally.list_voters(-1)) >= PEOPLE_MIN for tally in tallies)

    def lower(self, person: str) -> None:
        self.contents.vouched.discard(person)
        for tally in self.contents.tallies.values():
            kept = {agent: ballot for agent, ballot in tally.ballots.items() if ballot.person != person}
            tally.may_be_verified |= kept != tally.ballots
            tally.ballots = kept
