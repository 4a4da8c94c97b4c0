"""The changes that bring a project's facts in line with its team files."""

import itertools
from typing import Any

import msgspec
from msgspec import structs

from cortex.base import ids, times
from cortex.db.connect import Tx, query_value
from cortex.documents.entries import rule, versions
from cortex.documents.formats.items import sanitize_label
from cortex.documents.imports.import_changes import ImportedChange
from cortex.documents.stored import team
from cortex.documents.stored.team import FILE_FIELDS
from cortex.documents.team import files, matching
from cortex.documents.team.files import TeamFile
from cortex.documents.team.matching import FileGroup, LinkedFact
from cortex.documents.team.model import TeamFileState, TextOrigin, UpdateTeamMemory
from cortex.errors import CortexError
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.ops.facts import holding_back, replacing
from cortex.memory.ops.facts.write import NewFact, decide
from cortex.memory.versions import replacements, slots
from cortex.ops import fields, refuse_secrets
from cortex.ops.context import Context
from cortex.sessions.kept import captured

_ERASED_UNSEEN = (
    "SELECT 1 FROM fact WHERE id = ?1 AND erased_at IS NOT NULL"
    " AND NOT EXISTS (SELECT 1 FROM forgotten_part WHERE fact_id = ?1)"
)
_LATEST_START = (
    f"SELECT max(r.valid_from) FROM revision AS r WHERE {matching.IN_PROJECT} AND r.key = :key AND r.fact_id <> :id"
    " AND r.retired_at IS NULL AND r.valid_from < :now"
)


class TeamPlan:
    """The plan for one snapshot of the database. `twins` are the facts to mark as having the text of a file."""

    def __init__(self, tx: Tx, ctx: Context, request: UpdateTeamMemory, project: str) -> None:
        self._tx = tx
        self._ctx = ctx
        self._request = request
        self._project = project
        self.now = replacing.choose_time(tx, ctx.now())
        self.changes: list[ImportedChange] = []
        self.twins: list[str] = []
        self.problems: dict[str, str] = {}
        self.forgotten: list[str] = []
        self.outdated: list[str] = []
        self.notes: list[str] = []
        self.revised = self.ended = 0
        # The ids of retracted facts, each with the new fact that continues it.
        self.continued: list[tuple[str, str]] = []
        self._forgotten_lines = holding_back.read(tx, ctx)
        self._origins = {file.id: request.origins[file.path] for file in request.files if file.path in request.origins}
        # A device that never had the text of a forgotten fact can only recognize its file.
        links = team.read_links(tx, project).items()
        self._erased_files = {file for fact_id, (file, _) in links if query_value(tx, _ERASED_UNSEEN, (fact_id,))}
        # The keys whose holder this plan changes.
        self._holders: dict[str, str | None] = {}
        self._build()

    def _build(self) -> None:
        linked = matching.read_linked_facts(self._tx, self._project, self.now)
        current = {digest for one in linked if one.standing in {"current", "awaited"} for digest in one.text_sums}
        held = (self._hold_back(file, current) for file in self._accept_files())
        statements = sorted(matching.group_files(filter(None, held)), key=self._find_date)
        for statement in statements:
            statement.former_ids = self._list_ids(statement.files[0])[1:]
        self._unusable = {*self.problems, *self._request.unread}
        self._unusable |= {team.name_entry(one) for path in self._unusable for one in files.list_path_ids(path)}
        names = {self._request.repository, *self._request.former_names}
        own = [one for one in linked if one.state is None or one.state.repository in names]
        unmatched = matching.match_files(self._tx, self._project, self.now, statements, own)
        taken = {file.id: one for one in statements for file in one.files}
        for one in unmatched:
            if self._has_lost_file(one, taken):
                self._end(one)
            elif one.state and one.standing == "current":
                self.outdated.append(one.state.path)
        self._newest_by_key = {one.files[0].key: one for one in statements if not (one.match or one.twin)}
        foreign = {one.state.file for one in linked if one.state and one.state.repository not in names}
        # Revise first, so that a key which one file gives up is free for another.
        for statement in sorted(statements, key=lambda one: one.match is None):
            first = statement.files[0]
            if statement.twin is not None:
                self.twins += [] if team.is_team_fact(self._tx, statement.twin) else [statement.twin]
            elif statement.match is not None:
                self._follow(statement, statement.match)
            elif first.id in foreign:
                self.problems[first.path] = "its id belongs to a file of another repository; remove the id"
            else:
                self._add(statement)

    def _accept_files(self) -> list[TeamFile]:
        accepted = []
        for file in self._request.files:
            try:
                checked = files.check_file(file)
                if checked.valid_until is None or checked.valid_until > self.now:
                    self._decide(checked)
                    accepted.append(checked)
            except CortexError as error:
                self.problems[file.path] = error.message
        return accepted

    def _hold_back(self, file: TeamFile, current_sums: set[str]) -> TeamFile | None:
        """Return a file without its forgotten lines, or None if it has no others. A current fact keeps its text."""
        if not self._forgotten_lines:
            return file
        names = map(team.name_entry, self._list_ids(file))
        entries = [name for name in names if self._forgotten_lines.has_entry(name, self._project)]
        text = file.content
        if team.compute_sum(text) not in current_sums:
            new = self._decide(file)
            for entry in (None, *entries):
                rest = self._forgotten_lines.remove_from(self._tx, structs.replace(new, content=text, key=entry))
                text = team.normalize_text(rest.content) if rest else ""
        if text == file.content and not entries:
            return file
        # The path is not stored, because a file's name repeats the start of its first text.
        self.forgotten.append(file.path)
        return structs.replace(file, content=text, path=team.name_entry(file.id)) if text else None

    def _list_ids(self, file: TeamFile) -> list[str]:
        return [file.id, *(self._origins[file.id].former_ids if file.id in self._origins else ())]

    def _has_lost_file(self, linked: LinkedFact, taken: dict[str, FileGroup]) -> bool:
        if linked.state is not None:
            return not (linked.state.deleted or linked.state.path in self._unusable)
        if linked.shared_as not in taken:
            return linked.shared_as in self._request.deleted
        # Its file now repeats another fact. But a successor waits while the file still has its predecessor's text.
        other = taken[linked.shared_as].match
        return other is None or linked.shared_as not in other.file_ids

    def _end(self, linked: LinkedFact) -> None:
        fact = linked.fact
        if fact.retired_at is not None or matching.has_ended(fact, self.now):
            return
        file = files.describe_fact(fact)
        state = linked.state or self._describe(structs.replace(file, id=linked.shared_as), files.compute_sums(file))
        # A value that another has displaced under its key must end too, or it could come back without a file.
        if matching.describe_statement(self._tx, linked, self.now).outlives_entry:
            if not state.deleted:
                self._revise(fact, structs.replace(state, deleted=True), {})
            return
        end = max(self.now, times.add_seconds(fact.valid_from, seconds=1e-6))
        self._revise(fact, structs.replace(state, deleted=True), {"valid_until": end})
        if fact.key is not None and self._find_holder(fact.key) == fact.id:
            self._holders[fact.key] = None
        self.ended += 1

    def _follow(self, statement: FileGroup, linked: LinkedFact) -> None:
        """Apply the fields that changed in the file. `rule` decides about the text."""
        if linked.standing == "twin":
            return
        file = statement.files[0]
        edits = _find_edits(statement, linked)
        if "content" not in edits and not linked.has_lapsed:
            if linked.fact.retired_at is None:
                self._apply_edits(statement, linked, edits)
            return
        known = matching.describe_statement(self._tx, linked, self.now)
        action = rule.decide(known, file.content)
        if action == "keep" and known.decision == "corrected" and len(edits) > 1:  # not only its wrapping has changed
            action = "overrule"
        if action == "add":
            self._end(linked)
            self._add(statement)
        elif action in {"keep", "hold"}:
            return
        elif linked.fact.retired_at is None:
            if known.has_lapsed or known.decision == "dismissed":
                edits |= self._reopen(file, linked.fact, is_unchanged=action == "follow")
            if action != "follow":
                edits |= {"content": file.content, "meta": versions.build_next_meta(self._tx, linked.fact, action)}
            self._apply_edits(statement, linked, edits)
        elif new_id := self._add(statement):
            self.continued.append((linked.fact.id, new_id))
        if action == "overrule" or known.decision == "dismissed":
            self.notes.append(f"{file.path} {rule.OVERRULED if action == 'overrule' else rule.RETURNED}")

    def _reopen(self, file: TeamFile, fact: Fact, *, is_unchanged: bool) -> dict[str, Any]:
        """Return the edits that make an ended fact current again."""
        edits = {"valid_until": file.valid_until, "key": file.key}
        # A file that is back unchanged keeps its date, so its revision is the very one that has the votes.
        if not is_unchanged or self._find_latest_start(file.key, fact.id) >= fact.valid_from:
            edits["valid_from"] = self.now
        return edits

    def _apply_edits(self, statement: FileGroup, linked: LinkedFact, edits: dict[str, Any]) -> None:
        first = statement.files[0]
        fact = linked.fact
        before = linked.state
        own = next((file for file in statement.files if file.id in linked.file_ids), first)
        state = self._describe(own, statement.sums)
        edits = self._merge_edits(fact, first, edits)
        if before and before.sums[0] == state.sums[0]:
            state = structs.replace(state, author=before.author, trimmed=before.trimmed)
        if (origin := self._find_origin(statement)) and _needs_origin(linked, origin, edits):
            state = structs.replace(state, author=origin.author)
            start = self._choose_start(statement, edits.get("key", fact.key), fact.id)
            if start < (edits.get("valid_until", fact.valid_until) or times.LAST):
                edits["valid_from"] = start
        if edits or state != before or team.META_KEY not in (fact.meta or {}):
            self._revise(fact, state, edits)
            self.revised += bool(edits)

    def _find_origin(self, statement: FileGroup) -> TextOrigin | None:
        """Return the origin of a statement's oldest file."""
        origins = filter(None, (self._origins.get(file.id) for file in statement.files))
        origin = min(origins, key=lambda one: one.micros, default=None)
        return origin and structs.replace(origin, author=sanitize_label(origin.author))

    def _find_date(self, statement: FileGroup) -> str:
        origin = self._find_origin(statement)
        return times.from_micros(min(origin.micros, times.to_micros(self.now))) if origin else self.now

    def _choose_start(self, statement: FileGroup, key: str | None, fact_id: str) -> str:
        """Return git's date, unless a former value of the key starts later. The value that starts last holds a key."""
        latest = self._find_latest_start(key, fact_id)
        return max(self._find_date(statement), times.add_seconds(latest, seconds=1e-6) if latest else "")

    def _find_latest_start(self, key: str | None, fact_id: str) -> str:
        """Return when the last other value of a key began, or an empty string."""
        bindings = {"project": self._project, "key": key, "id": fact_id, "now": self.now}
        return str(query_value(self._tx, _LATEST_START, bindings) or "") if key else ""

    def _merge_edits(self, fact: Fact, file: TeamFile, edits: dict[str, Any]) -> dict[str, Any]:
        if "tags" in edits:
            edits["tags"] = [*file.tags, *filter(files.is_local_tag, fact.tags)]
        if "key" in edits:
            if fact.key is not None and self._find_holder(fact.key) == fact.id:
                self._holders[fact.key] = None
            edits["key"] = self._claim_key(file, fact.id)
            if edits["key"] not in {None, fact.key}:
                edits["valid_from"] = self.now  # the value that starts last holds a key
        return edits

    def _revise(self, fact: Fact, state: TeamFileState, edits: dict[str, Any]) -> None:
        meta = edits.pop("meta", fact.meta)
        meta = replacements.strip_links(meta) if "valid_from" in edits else meta
        meta = {**(meta or {}), team.META_KEY: msgspec.to_builtins(state)}
        is_from_file = (fact.source or "").startswith(f"{team.TEAM_FOLDER}/")
        source = _name_source(state.path) if is_from_file else fact.source
        values = fields.as_stored(structs.replace(fact, meta=meta, source=source, **edits))
        # Reusing the salt preserves the author and the votes of an unchanged statement.
        is_same = all(value == getattr(fact, name) or name.startswith("valid_") for name, value in edits.items())
        salt = replacing.read_salt(self._tx, fact) if is_same else self._ctx.new_salt()
        new = RevisionContent(id=fact.id, project=self._project, salt=salt, dated=True, **values)
        self.changes.append(ImportedChange(new, fact.revision))

    def _add(self, statement: FileGroup) -> str | None:
        """Store a new fact and return its id, unless another device forgot the file's text."""
        file = statement.files[0]
        if any(one.id in self._erased_files for one in statement.files):
            self.forgotten += [one.path for one in statement.files]
            return None
        # Synced devices derive the same id, so they store one fact even if both read the file while offline.
        for number in itertools.count():
            fact_id = ids.uuid8(f"team\n{self._project}\n{file.id}\n{number}")
            if not captured.is_used(self._tx, fact_id):
                break
            if query_value(self._tx, _ERASED_UNSEEN, (fact_id,)):
                return None
        if file.key is not None and self._newest_by_key.get(file.key, statement) is not statement:
            self.problems[file.path] = "a later file has its key, so it was stored without one"
            file = structs.replace(file, key=None)
        new = structs.replace(self._decide(file), id=fact_id, key=self._claim_key(file, fact_id))
        state = self._describe(file, statement.sums)
        if origin := self._find_origin(statement):
            new = structs.replace(new, valid_from=self._choose_start(statement, new.key, fact_id), dated=True)
            state = structs.replace(state, author=origin.author)
        new = structs.replace(new, meta=fields.encode_meta({team.META_KEY: msgspec.to_builtins(state)}))
        self.changes.append(ImportedChange(new))
        return fact_id

    def _decide(self, file: TeamFile) -> RevisionContent:
        """Build the fact of a file. Raises Sensitive for a secret."""
        values = {name: getattr(file, name) for name in FILE_FIELDS}
        refuse_secrets.refuse_secret("file's name", file.path, "rename the file")
        return decide(self._ctx, NewFact(**values, source=_name_source(file.path), project=self._project), self.now)

    def _describe(self, file: TeamFile, sums: list[str]) -> TeamFileState:
        return TeamFileState(repository=self._request.repository, file=file.id, path=file.path, sums=sums)

    def _find_holder(self, key: str) -> str | None:
        if key in self._holders:
            return self._holders[key]
        return slots.find_current_id(self._tx, self._project, key, self.now)

    def _claim_key(self, file: TeamFile, fact_id: str) -> str | None:
        """Return the file's key if it is free. Taking it from another fact would replace that fact."""
        if file.key is None:
            return None
        if (holder := self._find_holder(file.key)) not in {None, fact_id}:
            self.problems[file.path] = f"fact {ids.shorten_id(str(holder))} has its key, so it was stored without one"
            return None
        self._holders[file.key] = fact_id
        return file.key


def _find_edits(statement: FileGroup, linked: LinkedFact) -> dict[str, Any]:
    """Return the file's fields that differ from those last read, and from the fact's revisions since."""
    seen = [*linked.local_sums, *([linked.state.sums] if linked.state else [])]
    return {
        name: getattr(statement.files[0], name)
        for number, name in enumerate(FILE_FIELDS)
        if statement.sums[number] not in {sums[number] for sums in seen}
    }


def _needs_origin(linked: LinkedFact, origin: TextOrigin, edits: dict[str, Any]) -> bool:
    """Check whether a fact takes its date and author from git now. A text that was written here keeps its own."""
    if "content" in edits or (linked.has_lapsed and "valid_from" in edits):
        return True
    if linked.state is None or linked.standing != "current" or not linked.is_from_git:
        return False
    # It was read by an older Cortex, or from a shallow clone.
    return not linked.state.author and linked.state.author != origin.author


def _name_source(path: str) -> str:
    return path.replace("#", "%23")  # a source with `#` would mean a section of an imported document
