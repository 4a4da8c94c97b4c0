"""Decides for each local fact of a project whether it is uploaded, is a copy of the server's, or becomes private."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base import rule_scopes
from cortex.db.connect import Tx
from cortex.documents import privacy
from cortex.documents.entries import statements
from cortex.documents.stored import team
from cortex.documents.stored.file_parts import FilePart
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.anchors import stored
from cortex.memory.facts import application_data, fact_secrets, lookup
from cortex.memory.facts.personal_preferences import is_about_person
from cortex.memory.gate import gated, unvouched
from cortex.memory.gate.audience import is_personal
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.model import PROPOSAL_KEY, Fact, is_resolved_false
from cortex.memory.ops.facts.write import NewFact
from cortex.memory.versions import histories, moves, replacements
from cortex.sessions.kept import captured, session_turns
from cortex.sessions.learned.messages import LEARNED_FROM
from cortex.sessions.learned.records import QUOTE_KEY
from cortex.settings.uploads import UploadLink

NOT_CURRENT = "it is not current"
_CAPTURED_TAGS = {captured.LESSON_TAG, captured.RULE_TAG, *map(captured.make_memory_tag, captured.FOLLOWED_CLIENTS)}
_CAPTURED_META = {captured.ORIGIN_KEY, captured.SESSION_KEY, session_turns.PROMPTS_KEY, QUOTE_KEY, LEARNED_FROM}
# Cortex's other `meta` keys refer to ids and files on this machine.
_SHARED_META = (stored.META_KEY, rule_scopes.META_KEY)
# A JSON string that begins like a path on somebody's machine. Any other string that begins with a slash may be a route.
_LOCAL_PATH = re.compile(r'"(?:~[/\\]|file:|[A-Za-z]:[/\\]|/(?:home|Users|root|tmp|var|private|mnt|media|Volumes)/)')
_FACT_IDS = (
    "SELECT DISTINCT fact_id FROM revision WHERE project_id = (SELECT id FROM project WHERE name = ?) ORDER BY id"
)


class ServerRevision(Struct, frozen=True):
    """The fields of a line of the server's export that identify a statement."""

    id: str
    content: str
    recorded_at: str
    revision: int = 1
    key: str | None = None
    source: str | None = None
    meta: dict[str, object] | None = None
    valid_until: str | None = None
    retired_at: str | None = None


class ServerIndex:
    """All revisions of a project on the server. Among the current facts with one text or key, the first one counts."""

    def __init__(self, revisions: Iterable[ServerRevision], now: str) -> None:
        self.ids: set[str] = set()
        self.current: dict[str | None, ServerRevision] = {}
        self.documents: set[str | None] = set()
        # Facts with different keys are different statements. The key None stands for any.
        self.current_texts: dict[tuple[str, str | None], str] = {}
        self.current_keys: dict[str | None, str] = {}
        self.all_texts: dict[tuple[str, str | None], str] = {}
        self.all_keys: dict[str | None, str] = {}
        for each in sorted(revisions, key=lambda each: (each.recorded_at, each.id)):
            is_current = each.retired_at is None and (each.valid_until is None or each.valid_until > now)
            meta = msgspec.json.encode(each.meta or {}).decode()
            self.ids.add(each.id)
            if is_current:
                self.current[each.id] = each
            if PROPOSAL_KEY in (each.meta or ()):  # a colleague's proposal cannot stand in for the user's own fact
                continue
            self.documents.add(statements.find_document(FilePart("", each.key, each.source, meta, None, None)))
            for key in (None, each.key or ""):
                self.all_texts[normalize(each.content), key] = each.id
                if is_current:
                    self.current_texts.setdefault((normalize(each.content), key), each.id)
            if each.key is not None:
                self.all_keys[each.key] = each.id
            if each.key is not None and is_current:
                self.current_keys.setdefault(each.key, each.id)

    def find_text(self, fact: Fact, *, is_current: bool) -> str | None:
        """Return the id of a fact that has this fact's text, or ever had it."""
        texts = self.current_texts if is_current else self.all_texts
        text = normalize(fact.content)
        return texts.get((text, fact.key)) or texts.get((text, ""))

    def has_rival(self, fact: Fact, own_ids: Collection[str]) -> bool:
        """Check whether somebody else's fact had this text or key first."""
        firsts = (self.find_text(fact, is_current=True), self.current_keys.get(fact.key))
        return any(first is not None and first not in own_ids for first in firsts)


class SortedFacts(Struct):
    """The fate of a project's facts. `private` has the reason for each, and `awaited` facts go with their files."""

    uploads: list[Fact] = []
    copies: list[tuple[Fact, UploadLink]] = []
    private: list[tuple[Fact, str]] = []
    awaited: list[Fact] = []


class FactSorter(Struct, kw_only=True):
    """The knowledge with which one project's facts are sorted."""

    project: str
    server: ServerIndex
    # The links of earlier runs to facts that this server has or has forgotten, and those that are still `sending`.
    links: Mapping[str, UploadLink]
    # The documents that are about to be imported into the server.
    awaited: Collection[str]
    # The `recorded_at` of the facts that the user agreed to upload, by id. None allows all.
    approved: Mapping[str, str] | None
    # The server's reasons for refusing facts, by id.
    refused: Mapping[str, str]
    now: str

    def sort_facts(self, tx: Tx) -> SortedFacts:
        view = TimeView(compute_effective_now(tx, self.now))
        current = {fact.id: fact for fact in gated.iter_facts(tx, build_system_filters((self.project,)), view)}
        untrusted = unvouched.find_unvouched_ids(tx, list(current.values()))
        result = SortedFacts()
        for fact in current.values():
            fate = self._match(tx, fact) or self._explain_staying(fact, untrusted)
            if isinstance(fate, UploadLink):
                result.copies.append((fact, fate))
            elif find_document(fact) in self.awaited:
                result.awaited.append(fact)
            elif fate is None:
                result.uploads.append(fact)
            else:
                result.private.append((fact, fate))
        ids = list_fact_ids(tx, self.project)
        past = [fact for fact_id in ids if fact_id not in current for fact in lookup.read_history(tx, fact_id)[-1:]]
        # Earlier values move first, or one would become its key's value if the move were interrupted.
        result.private[:0] = [(fact, NOT_CURRENT) for fact in self._select_moving(tx, past, result)]
        return result

    def _match(self, tx: Tx, fact: Fact) -> UploadLink | str | None:
        """Link a fact to the server's, or say why the two differ. Return None if the server has nothing like it."""
        link = self.links.get(fact.id)
        if link is not None and link.state == "same" and fact.recorded_at <= link.recorded_at:
            return link
        if server_id := self.server.find_text(fact, is_current=True):
            return UploadLink("same", fact.recorded_at, server_id)
        document = find_document(fact)
        if server_id := self.server.find_text(fact, is_current=False):
            if link is None and document is None:
                return "the team has revised or retracted this text"
            return UploadLink("same", fact.recorded_at, server_id)
        if fact.id in self.server.ids and team.matches_file(fact):  # A team file's fact has one id everywhere.
            return UploadLink("file", fact.recorded_at, fact.id)
        if document is not None:
            return self._match_entry(tx, fact) if document in self.server.documents else None
        versions = histories.collect_ids(tx, [fact.id]) if self.links else []
        if any(self.links[each].state == "same" for each in versions if each in self.links):
            return "it was changed here after its upload"
        return "the team already uses its key" if fact.key in self.server.all_keys else None

    def _match_entry(self, tx: Tx, fact: Fact) -> UploadLink | str:
        """Let the server's version of a file stand for a draft or an older one, but not for the user's own words."""
        statement = statements.read_statement(tx, fact.id, self.now)
        if statement is not None and statement.decision != "none":
            return "you corrected or restated this part of a file"
        return UploadLink("file", fact.recorded_at, self.server.all_keys.get(fact.key))

    def _explain_staying(self, fact: Fact, untrusted: Collection[str]) -> str | None:
        if reason := self.refused.get(fact.id) or _explain_private(fact):
            return reason
        if fact.id in untrusted or is_resolved_false(fact):
            return "it is false or its author is not trusted"
        if self.approved is not None and self.approved.get(fact.id) != fact.recorded_at:
            return "its upload was not requested"
        return None

    def _select_moving(self, tx: Tx, past: list[Fact], result: SortedFacts) -> Iterator[Fact]:
        """Yield the facts that are not current, except for the history of those that stay in the local database."""
        staying = [*result.uploads, *result.awaited, *(fact for fact, _ in result.copies)]
        ids = {fact.id for fact in staying}
        keys = {fact.key for fact in staying if fact.key}
        moving_keys = {fact.key for fact, _ in result.private if fact.key}
        documents = {*self.awaited, *self.server.documents} - {None}
        for fact in past:
            is_history = (
                fact.key in keys
                or fact.id in self.links
                or find_document(fact) in documents
                or replacements.read_link(fact) in ids
                or not ids.isdisjoint(histories.collect_ids(tx, [fact.id]))
                or team.is_team_fact(tx, fact.id)
            )
            is_future = fact.retired_at is None and fact.valid_from > self.now
            if (is_future or fact.key in moving_keys or not is_history) and not moves.was_moved(tx, fact.id):
                yield fact


def list_fact_ids(tx: Tx, project: str) -> list[str]:
    return [str(fact_id) for (fact_id,) in tx.execute(_FACT_IDS, (project,))]


def normalize(text: str) -> str:
    return " ".join(text.split()).removesuffix(".")


def find_document(fact: Fact) -> str | None:
    if team.META_KEY in (fact.meta or ()):
        return team.TEAM_FOLDER
    return statements.find_document(statements.to_part(fact))


def _explain_private(fact: Fact) -> str | None:
    if fact.type in ("episode", "pattern", *application_data.TYPES) or fact.thread is not None:
        return "it belongs to an episode or a conversation"
    if _CAPTURED_TAGS.intersection(fact.tags) or _CAPTURED_META.intersection(fact.meta or ()):
        return "it was learned from your sessions"
    if find_document(fact) is not None:
        return "its file is not followed, or was not uploaded"
    if is_personal(fact):
        return "it is a preference, and not pinned"
    if is_about_person(fact.content) or privacy.remove_marked_text(fact.content) != fact.content:
        return "it is personal"
    texts = {
        "content": fact.content,
        "key": fact.key or "",
        "source": fact.source or "",
        "tags": msgspec.json.encode(fact.tags).decode(),
        "meta": msgspec.json.encode(stored.strip_records(fact.meta) or {}).decode(),
    }
    if any(fact_secrets.find_secrets(name, text, in_application=False) for name, text in texts.items()):
        return "it seems to contain a secret"
    return None


def build_upload(fact: Fact) -> NewFact:
    """Build the fact that the server gets. Its anchors are in `meta`, so the server is told to detect none."""
    values = {name: getattr(fact, name) for name in FACT_FIELDS}
    meta = {
        name: value
        for name, value in (fact.meta or {}).items()
        if name in _SHARED_META or not (name.startswith("cortex.") or _has_local_path({name: value}))
    }
    values["meta"] = meta or None
    values["valid_from"] = fact.stated_at  # or it would seem older than a fact that its repeat has overruled
    if fact.source is not None and (Path(fact.source).is_absolute() or _has_local_path(fact.source)):
        values["source"] = None
    return NewFact(**values, project=fact.project, at=[])


def _has_local_path(value: object) -> bool:
    text = msgspec.json.encode(value).decode()
    return _LOCAL_PATH.search(text) is not None or f"{Path.home().as_posix()}/" in text
