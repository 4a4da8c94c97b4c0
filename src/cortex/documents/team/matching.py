"""Matching of team files with the facts that follow them."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Literal

from cortex.db.connect import Tx
from cortex.documents.entries import rule
from cortex.documents.entries.pairing import Pairing
from cortex.documents.stored import file_parts, team
from cortex.documents.team.files import TeamFile, compute_sums, describe_fact
from cortex.documents.team.model import TeamFileState, read_state
from cortex.ledger.mark_entries import RESTATED
from cortex.memory.facts import lookup
from cortex.memory.gate.audience import IS_PROPOSAL
from cortex.memory.gate.time_view import TimeView
from cortex.memory.gate.unvouched import APART
from cortex.memory.model import Fact
from cortex.memory.versions import histories

# `current`: it follows a file. `awaited`: it was shared here, but its file was not seen yet. `overruled`: it follows a
# file, but was ended, replaced or retracted here. `deleted`: its file is gone. `twin`: it only has the same text.
Standing = Literal["current", "awaited", "overruled", "deleted", "twin"]

IN_PROJECT = "r.project_id = (SELECT id FROM project WHERE name = :project)"


@dataclass(eq=False)
class LinkedFact:
    """A fact that is linked to a team file. `local_sums` has the checksums of its revisions since `state` was set."""

    history: list[Fact]
    state: TeamFileState | None
    shared_as: str | None
    standing: Standing
    local_sums: list[list[str]]
    # The text that was written to the file here, if that happened after the file was last read.
    shared_text: str | None
    # True if it ended because its file was gone. A fact that a person corrected outlives its file.
    has_lapsed: bool

    @property
    def fact(self) -> Fact:
        return self.history[-1]

    @property
    def file_ids(self) -> set[str]:
        return set(filter(None, (self.shared_as, self.state.file if self.state else None)))

    @property
    def is_from_git(self) -> bool:
        """Whether the current text arrived through the file, rather than being written here."""
        start = len(self.history) - 1
        while start and self.history[start - 1].content == self.fact.content:
            start -= 1
        state = read_state([self.history[start]])[0]
        return state is not None and state.sums[0] == team.compute_sum(self.fact.content)

    @property
    def text_sums(self) -> set[str]:
        if self.state is not None:
            return {self.state.sums[0]}
        return {sums[0] for sums in (self.local_sums if self.standing == "twin" else self.local_sums[-1:])}

    @property
    def places(self) -> list[str]:
        return [*self.file_ids, self.state.path if self.state else ""]

    @property
    def removed_as(self) -> list[str]:
        """Its file's id and text together, if it was retracted or its file was deleted."""
        is_removed = self.fact.retired_at or self.standing == "deleted"
        return [self.state.file + self.state.sums[0]] if self.state and is_removed else []


@dataclass(eq=False)
class FileGroup:
    """The files that have one text. They make one fact, with the fields of the first file."""

    files: list[TeamFile]
    sums: list[str]
    match: LinkedFact | None = None
    # A fact with the same text that the team does not own.
    twin: str | None = None
    former_ids: list[str] = field(default_factory=list)

    @property
    def places(self) -> list[str]:
        return [*(file.id for file in self.files), *(file.path for file in self.files)]


def group_files(files: Iterable[TeamFile]) -> list[FileGroup]:
    by_text: dict[str, list[TeamFile]] = defaultdict(list)
    for file in sorted(files, key=lambda one: one.id):
        by_text[file.content].append(file)
    return [FileGroup(group, compute_sums(group[0])) for group in by_text.values()]


def read_linked_facts(tx: Tx, project: str, now: str) -> list[LinkedFact]:
    links = team.read_links(tx, project)
    rows: list[Any] = tx.execute(
        f"SELECT DISTINCT r.fact_id FROM revision AS r WHERE {IN_PROJECT} AND {team.HAS_STATE}", {"project": project}
    ).fetchall()
    visible, bindings = TimeView(now).to_sql()
    linked = []
    for fact_id in sorted({*links, *(fact_id for (fact_id,) in rows)}):
        history = lookup.read_history(tx, fact_id)
        if history and history[-1].retired_at and _is_continued(tx, fact_id):
            continue
        state, since = read_state(history)
        if not history or (state is None and fact_id not in links):
            continue
        shared_as = links[fact_id][0] if fact_id in links and links[fact_id][0] != team.NO_FILE else None
        standing: Standing = "awaited" if shared_as else "twin"
        if state is not None:
            query = f"SELECT 1 FROM revision AS r WHERE r.fact_id = :id AND {visible}"
            is_visible = tx.execute(query, {**bindings, "id": fact_id}).fetchall()
            standing = "deleted" if state.deleted else "current" if is_visible else "overruled"
        local_sums = [compute_sums(describe_fact(one)) for one in history if one.revision > since]
        shared = (one for one in history[since:] if shared_as and one.revision == links[fact_id][1])
        shared_text = next((team.normalize_text(one.content) for one in shared), None)
        has_lapsed = standing == "deleted" and has_ended(history[since - 1], now) and has_ended(history[-1], now)
        linked.append(LinkedFact(history, state, shared_as, standing, local_sums, shared_text, has_lapsed))
    return linked


def _is_continued(tx: Tx, fact_id: str) -> bool:
    if not any(team.is_team_fact(tx, later) for later in histories.list_later(tx, fact_id)):
        return False
    from cortex.documents.entries import statements  # every server loads this module, and few have team files

    return statements.is_continued(tx, fact_id)


def has_ended(fact: Fact, now: str) -> bool:
    return fact.valid_until is not None and fact.valid_until <= now


def describe_statement(tx: Tx, linked: LinkedFact, now: str) -> rule.Statement:
    """Say what a fact's file last held, and what a person has done to the fact since."""
    fact = linked.fact
    state = linked.state
    text = team.normalize_text(fact.content)
    revisions = (one for fact_id in histories.list_versions(tx, fact.id) for one in lookup.read_history(tx, fact_id))
    texts = (team.normalize_text(one.content) for one in revisions)
    read = (one for one in texts if state and team.compute_sum(one) == state.sums[0])
    last_read = linked.shared_text or next(read, text)
    decision: rule.Decision = "none"
    if fact.retired_at or linked.standing == "overruled" or (has_ended(fact, now) and not linked.has_lapsed):
        decision = "dismissed"
    elif text != last_read and not (state and state.trimmed == team.compute_sum(text)):
        decision = "corrected"
    elif file_parts.is_marked(tx, RESTATED, fact.id):
        decision = "restated"
    return rule.Statement(last_read, text, decision, linked.has_lapsed)


def match_files(tx: Tx, project: str, now: str, groups: list[FileGroup], own: list[LinkedFact]) -> list[LinkedFact]:
    """Set each group's `match` or `twin`, and return the facts that are left over.

    Texts come before ids, so that a rename, a copy or a second file with the same text changes no fact.
    """
    preferred = sorted(own, key=lambda one: (one.shared_as is not None, one.fact.recorded_at), reverse=True)
    pairing = Pairing(groups, preferred)

    def match_texts(standing: Standing) -> None:
        pairing.match(lambda group: group.sums[:1], lambda one: one.text_sums if one.standing == standing else ())

    def match_places(*standings: Standing) -> None:
        pairing.match(lambda group: group.places, lambda one: one.places if one.standing in standings else ())

    match_texts("current")
    match_texts("awaited")
    owned = {one.fact.id for one in pairing.old if one.standing not in {"twin", "deleted"}}
    _find_twins(tx, project, now, pairing.new, owned)
    pairing.new = {group: None for group in pairing.new if group.twin is None}
    match_texts("twin")
    # A replacement has the file id of the fact that it replaced, so only the text tells which of them a file is.
    pairing.match(lambda group: [file.id + group.sums[0] for file in group.files], lambda one: one.removed_as)
    match_places("current")
    match_texts("overruled")
    match_places("awaited", "overruled")
    match_texts("deleted")
    match_places("deleted")
    pairing.match(lambda group: group.former_ids, lambda one: one.file_ids if one.state else ())
    for group, linked in pairing.pairs.items():
        group.match = linked
    return [one for one in own if one in pairing.old]


def _find_twins(tx: Tx, project: str, now: str, statements: Iterable[FileGroup], owned: set[str]) -> None:
    """Find the current facts that have the text of an unmatched statement, and that briefings do not set apart."""
    wanted = {one.files[0].content: one for one in statements}
    if not wanted:
        return
    visible, bindings = TimeView(now).to_sql()
    rows: Any = tx.execute(
        f"SELECT r.fact_id, r.content FROM revision AS r WHERE {IN_PROJECT} AND r.thread IS NULL"
        f" AND length(r.content) <= :chars AND {visible} AND NOT {APART} AND NOT {IS_PROPOSAL}",
        {**bindings, "project": project, "chars": 2 * max(map(len, wanted)) + 100},
    )
    for fact_id, content in rows:
        if fact_id not in owned and (statement := wanted.pop(team.normalize_text(content), None)):
            statement.twin = fact_id
