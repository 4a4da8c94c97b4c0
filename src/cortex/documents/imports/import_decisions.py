"""Puts each entry of an imported file to `rule.decide`, and builds the revisions that follow from the outcome."""

from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx, query_value
from cortex.documents.entries import rule, statements, versions
from cortex.documents.entries.past import PastEntries
from cortex.documents.entries.rule import Action
from cortex.documents.entries.statements import HELD_BACK_KEY, StoredStatement, to_part
from cortex.documents.stored import file_parts
from cortex.documents.stored.file_parts import FilePart
from cortex.ledger.mark_entries import OVERRULES_KEY
from cortex.memory.changes import facts, restored_facts
from cortex.memory.changes.restored_facts import RestoredFact
from cortex.memory.erasure import record_values
from cortex.memory.erasure.forgotten_lines import ForgottenLines
from cortex.memory.facts import lookup
from cortex.memory.model import GIT_META_KEY, SHARED_AS_KEY, Fact, RevisionContent
from cortex.memory.ops.facts import holding_back
from cortex.memory.versions import histories, replacements
from cortex.ops import fields
from cortex.ops.context import Context

# An entry without an earlier version in its file is compared with this many facts that once had its text.
SAME_TEXTS_MAX = 50

_RETRACTED_AS_MISSING = (
    "SELECT 1 FROM revision AS r CROSS JOIN import_run AS i ON i.project_id = r.project_id AND i.log = r.retired_log"
    " WHERE r.fact_id = ? AND r.number = ? AND i.format = 'ended'"
    " AND r.retired_idx BETWEEN i.idx - i.position AND i.idx - 1"
)
# Something was forgotten, or a revision was retired for another reason than that an import ended it later.
_HAS_DECISIONS = (
    "SELECT EXISTS (SELECT 1 FROM forgotten_part) OR EXISTS (SELECT 1 FROM revision AS r"
    " WHERE r.project_id = (SELECT id FROM project WHERE name = ?) AND r.retired_at IS NOT NULL AND NOT EXISTS"
    " (SELECT 1 FROM revision AS n WHERE n.fact_id = r.fact_id AND n.number = r.number + 1 AND n.content = r.content"
    " AND n.recorded_at > r.recorded_at AND n.valid_until <= n.recorded_at"
    f" AND ({file_parts.build_is_import_sql('n.log', 'n.idx')})))"
)
_OWN_META = (file_parts.META_KEY, GIT_META_KEY, OVERRULES_KEY, HELD_BACK_KEY, replacements.REPLACED_BY)
# The end of the key of an entry whose own key a person has taken for another fact.
_SECOND_KEY = "~file"


class Verdict(NamedTuple):
    """What to do with an entry: store `new`, or skip it for a `reason`.

    `revisions` follow `new` at once, and repeat a person's changes. It continues the fact `earlier`, or the private
    fact `shared_id` that was shared. `kept` is a fact that already stands for the entry. `lapsed` is the last revision
    before `earlier` ended, if the entry is back in its place. `dismissed` is the fact for which it is skipped.
    """

    new: RevisionContent
    reason: str = ""
    notices: tuple[str, ...] = ()
    revisions: tuple[RevisionContent, ...] = ()
    earlier: Fact | None = None
    shared_id: str | None = None
    kept: str | None = None
    lapsed: Fact | None = None
    dismissed: Fact | None = None


class UserDecisions:
    """A person's decisions about the entries of the imported files, in one database."""

    def __init__(self) -> None:
        self._past: dict[str, PastEntries] = {}
        self._may_exist: dict[str, bool] = {}
        self._forgotten: ForgottenLines | None = None
        # The facts that an entry of this import continues. No second entry may.
        self.claimed: set[str] = set()
        # The facts that were stored from the very bytes that their file has now. Only the reader can have changed.
        self.reread: set[str] = set()

    def may_exist(self, tx: Tx, project: str) -> bool:
        if project not in self._may_exist:
            self._may_exist[project] = bool(query_value(tx, _HAS_DECISIONS, (project,)))
        return self._may_exist[project]

    def read_forgotten(self, tx: Tx, ctx: Context) -> ForgottenLines:
        if self._forgotten is None:
            self._forgotten = holding_back.read(tx, ctx)
        return self._forgotten

    async def save_learned(self, ctx: Context) -> None:
        if self._forgotten is not None:
            await holding_back.save_learned(ctx, self._forgotten)

    def read_past(self, tx: Tx, project: str) -> PastEntries:
        past = self._past.setdefault(project, PastEntries(project))
        past.refresh(tx)
        return past


class EntryJudge:
    """Decides about entries within one snapshot of the database."""

    def __init__(self, tx: Tx, ctx: Context, decisions: UserDecisions, now: str) -> None:
        self._tx = tx
        self._ctx = ctx
        self._decisions = decisions
        self._now = now
        self._forgotten = decisions.read_forgotten(tx, ctx)
        self._past: dict[str, PastEntries] = {}

    def judge(self, new: RevisionContent, earlier_id: str | None = None) -> Verdict:
        """Decide about an entry. `earlier_id` is the fact of its earlier version, if the file shows which that is."""
        verdict = self._judge_entry(new, earlier_id)
        if verdict.reason or verdict.kept or verdict.earlier or isinstance(new, RestoredFact):
            return verdict
        past = self._read_past(new.project)
        dismissed = past.find_dismissed(self._tx, to_part(verdict.new), self._now) if past else None
        return verdict if dismissed is None or self.is_stored(verdict.new) else Verdict(new, dismissed.reason)

    def judge_whole(self, new: RevisionContent) -> Verdict:
        """Decide about an entry only by the facts that had its whole text, not by larger ones with its sentences."""
        if self._forgotten and (self._forgotten.has_text(new) or self._forgotten.find_shared(new)):
            return self.judge(new)
        if not self._list_same(new) or self.is_stored(new):
            return Verdict(new)
        return self._judge_text(new, None)

    def _judge_entry(self, new: RevisionContent, earlier_id: str | None) -> Verdict:
        rest = self._remove_forgotten(new, earlier_id)
        shared = self._find_shared(new, rest) if self._ctx.settings.is_private_file else None
        is_plain = rest is new and not (earlier_id or shared or self._list_same(new))
        if is_plain:
            return Verdict(new)
        if self.is_stored(new):
            return self._keep_stored(new)
        if rest is None:
            return Verdict(new, "it was forgotten here")
        if shared is not None and shared[1]:
            return Verdict(new, "it was shared", shared_id=shared[0])
        if isinstance(new, RestoredFact) and isinstance(rest, RestoredFact):
            verdict = Verdict(rest, self._find_retraction(new) or self._find_retraction(rest))
        elif rest is not new and self.is_stored(rest):
            verdict = self._keep_stored(rest)
        else:
            verdict = self._judge_text(rest, earlier_id)
        if shared is not None and verdict.earlier is None:
            verdict = verdict._replace(shared_id=shared[0])
        if shared is not None and not verdict.reason:
            verdict = self._note_shared(verdict, shared[0])
        if rest is not new:
            notice = "still has lines that were forgotten here, which are held back; delete them from the file"
            verdict = verdict._replace(notices=(*verdict.notices, notice))
        return verdict

    def _find_shared(self, new: RevisionContent, rest: RevisionContent | None) -> tuple[str, bool] | None:
        """Find an entry that was shared, either whole or as the `rest` without its forgotten lines."""
        whole = self._forgotten.find_shared(new)
        if rest is None or rest is new or (whole is not None and whole[1]):
            return whole
        return self._forgotten.find_shared(rest)

    def _note_shared(self, verdict: Verdict, private_id: str) -> Verdict:
        """Say that an edit does not reach the shared fact. The fact says so too, since following shows no report."""
        shared_id = histories.find_shared_id(self._tx, private_id)
        if shared_id is None:
            return verdict
        new, *revisions = (_add_to_meta(one, SHARED_AS_KEY, shared_id) for one in (verdict.new, *verdict.revisions))
        notice = f"was edited after it was shared as {shared_id[-8:]}; `cortex private share` publishes the new text"
        return verdict._replace(new=new, revisions=tuple(revisions), notices=(*verdict.notices, notice))

    def ignore_decisions(self, new: RevisionContent, earlier_id: str | None) -> Verdict:
        """Store an entry as it is, whatever was decided about it."""
        history = lookup.read_history(self._tx, earlier_id) if earlier_id and not self.is_stored(new) else []
        return Verdict(new, earlier=history[-1] if history else None)

    def is_stored(self, new: RevisionContent) -> bool:
        return restored_facts.is_known(self._tx, new, self._now, self._ctx.caller.actor)

    def _keep_stored(self, new: RevisionContent) -> Verdict:
        if isinstance(new, RestoredFact):
            return Verdict(new)
        return Verdict(new, kept=facts.find_duplicate(self._tx, new, self._now, self._ctx.caller.actor))

    def _remove_forgotten(self, new: RevisionContent, earlier_id: str | None) -> RevisionContent | None:
        if not self._forgotten:
            return new
        rest = self._forgotten.remove_from(self._tx, new)
        if rest is not new and earlier_id and (history := lookup.read_history(self._tx, earlier_id)):
            rest = self._forgotten.remove_from(self._tx, new, history[-1].content)
        if not isinstance(rest, RestoredFact):
            return rest
        earlier = tuple(filter(None, (self._forgotten.remove_from(self._tx, one) for one in rest.earlier)))
        return rest if earlier == rest.earlier else structs.replace(rest, earlier=earlier)

    def _read_past(self, project: str) -> PastEntries:
        if project not in self._past:
            self._past[project] = self._decisions.read_past(self._tx, project)
        return self._past[project]

    def _list_same(self, new: RevisionContent) -> list[str]:
        past = self._read_past(new.project)
        return past.list_same(to_part(new)) if past else []

    def _find_retraction(self, new: RestoredFact) -> str:
        """Return the reason to skip a fact from an export. It is identified by its id, not by its text."""
        endings = restored_facts.derive_endings(new.origin_id, new.project)
        ids = [fact_id for fact_id in self._list_same(new) if fact_id.endswith(endings)]
        own = [fact for fact_id in ids for fact in lookup.read_history(self._tx, fact_id)[-1:]]
        if new.retracted or not all(fact.retired_at for fact in own):
            return ""
        own = [fact for fact in own if not restored_facts.is_undone_at_source(self._tx, fact, new)]
        is_withdrawn = any(not query_value(self._tx, _RETRACTED_AS_MISSING, (one.id, one.revision)) for one in own)
        return "it was retracted here" if is_withdrawn else ""

    def _judge_text(self, new: RevisionContent, earlier_id: str | None) -> Verdict:
        earlier = statements.read_statement(self._tx, earlier_id, self._now) if earlier_id else None
        if earlier is not None and (not self._list_same(new) or _has_same_identity(new, earlier.entry)):
            return self._continue(new, earlier)
        same = self._find_same(new)
        if same is not None and same.decision == "dismissed":
            return Verdict(new, same.dismissal, dismissed=same.fact)
        if earlier is not None:
            return self._continue(new, earlier)
        if same is None or histories.list_later(self._tx, same.fact.id):
            return Verdict(new)
        if statements.is_loose(self._tx, same) and same.fact.id not in self._decisions.claimed:
            self._decisions.claimed.add(same.fact.id)
            return self._continue(new, same)
        if same.has_lapsed or not same.edits:
            return Verdict(new)
        # The entry is a copy of one that was revised. Each file has a fact for its section, but they share a row's.
        if to_part(new).is_section and new.key != same.entry.key:
            return self._continue(new, same)._replace(earlier=None, lapsed=None)
        if statements.get_statement(same.entry) == statements.get_statement(same.fact):
            return Verdict(new)
        return _skip_revised(new, same)

    def _find_same(self, new: RevisionContent) -> StoredStatement | None:
        """Find the statement of an entry with the same text, in any file."""
        found = []
        for fact_id in self._list_same(new)[-SAME_TEXTS_MAX:]:
            statement = self._follow_undos(fact_id)
            if statement is None or not _has_same_details(new, statement.entry):
                continue
            if statement.decision == "dismissed" or _has_same_identity(new, statement.entry):
                found.append(statement)
        latest = [one for one in found if not histories.list_later(self._tx, one.fact.id)]
        return max(latest or found, key=lambda one: (one.entry.key == new.key, one.entry.recorded_at), default=None)

    def _follow_undos(self, fact_id: str) -> StoredStatement | None:
        statement = statements.read_statement(self._tx, fact_id, self._now)
        if statement is None or statement.fact.retired_at is None:
            return statement
        for later_id in histories.list_later(self._tx, fact_id):
            later = statements.read_statement(self._tx, later_id, self._now)
            if later is not None and fact_id in later.undone:
                return self._follow_undos(later_id)
        return statement

    def _continue(self, new: RevisionContent, earlier: StoredStatement) -> Verdict:
        fact = earlier.fact
        if fact.resolved and fact.verdict != "verified":
            earlier = earlier._replace(decision="dismissed", dismissal="it was resolved as false here")
        part = to_part(new)
        body = statements.split_label(part)[1]
        statement = earlier.describe()
        if earlier.dismissal and part.is_record and _is_same_row(part, to_part(earlier.entry)):
            return Verdict(new, earlier.dismissal, dismissed=fact)
        is_in_place = _is_in_place(new, earlier.entry)
        is_corrected = earlier.decision == "corrected" and statements.is_live(fact, self._now)
        if fact.id in self._decisions.reread and (is_corrected or earlier.dismissal):
            body = statement.last_read
            is_in_place = True
        action = rule.decide(statement, body, has_moved=not (earlier.edits and is_in_place))
        if action == "add":
            return Verdict(new)
        if action == "hold":
            return Verdict(new, earlier.dismissal, dismissed=fact)
        if action == "keep":
            return _skip_revised(new, earlier)
        verdict = self._build_version(new, earlier, action)._replace(earlier=fact)
        if earlier.has_lapsed and is_in_place and fact.retired_at is None:
            return verdict._replace(lapsed=lookup.read_history(self._tx, fact.id)[-2])
        return verdict

    def _build_version(self, new: RevisionContent, earlier: StoredStatement, action: Action) -> Verdict:
        """Build the revisions that repeat a person's changes. The entry itself is stored first, as it was read."""
        fact = earlier.fact
        last = _repeat_details(new, earlier)
        notices = [rule.RETURNED] if earlier.dismissal else []
        if action == "follow" and fact.content != earlier.entry.content:
            has_label = fact.content.startswith(statements.split_label(to_part(earlier.entry))[0].rstrip())
            label = statements.split_label(to_part(new))[0] if has_label else ""
            last = structs.replace(last, content=label + earlier.describe().text)
            if earlier.decision == "corrected":
                notices.append("was revised here, and keeps the revised text")
            else:
                last = _add_to_meta(last, HELD_BACK_KEY, 1)
        if last.key == fact.key and (holder := statements.find_replacement(self._tx, fact, self._now)):
            if statements.find_anchor(to_part(new)) is None:
                notices = [f"has changed, and replaces fact {holder[-8:]}, which was stored under its key"]
            else:
                last = structs.replace(last, key=str(last.key)[: limits.KEY_CHARS_MAX - len(_SECOND_KEY)] + _SECOND_KEY)
                notices = [f"has changed, and is stored next to fact {holder[-8:]}, which had replaced it"]
        revisions = [] if last == new else [last]
        correction = versions.find_correction(self._tx, fact, action)
        if correction is not None and correction.content != last.content:
            revisions = [structs.replace(last, content=correction.content), _add_to_meta(last, OVERRULES_KEY, 2)]
            notices.append(rule.OVERRULED)
        salted = tuple(structs.replace(one, salt=self._ctx.new_salt()) for one in revisions)
        return Verdict(new, notices=tuple(notices), revisions=salted)


def repeat_labels(
    tags: list[str], meta: dict[str, Any], edits: list[tuple[Fact, Fact]]
) -> tuple[list[str], dict[str, Any]]:
    """Repeat a person's changes to tags and `meta`."""
    for before, after in edits:
        tags = [tag for tag in tags if tag in after.tags or tag not in before.tags]
        tags += [tag for tag in after.tags if tag not in before.tags]
        changed = {name: value for name, value in (after.meta or {}).items() if (before.meta or {}).get(name) != value}
        meta = meta | {name: value for name, value in changed.items() if name not in _OWN_META}
    return list(dict.fromkeys(tags)), meta


def _repeat_details(new: RevisionContent, earlier: StoredStatement) -> RevisionContent:
    """Repeat a person's changes to everything but the text."""
    if not earlier.edits or earlier.decision == "dismissed":
        return new
    values: dict[str, Any] = {}
    for name in ("type", "key", "confidence", "valid_from", "valid_until"):
        changes = [(getattr(before, name), getattr(after, name)) for before, after in earlier.edits]
        changes = [(old, value) for old, value in changes if old != value]
        if changes and changes[0][0] != changes[-1][1]:
            values[name] = changes[-1][1]
    tags, meta = repeat_labels(msgspec.json.decode(new.tags), msgspec.json.decode(new.meta or "{}"), earlier.edits)
    if meta != msgspec.json.decode(new.meta or "{}"):
        values["meta"] = fields.encode_meta(meta)
    values["tags"] = fields.encode_tags(tags[-limits.TAGS_MAX :])
    repeated = structs.replace(new, dated=new.dated or "valid_from" in values, **values)
    if repeated.valid_until is not None and repeated.valid_until <= repeated.valid_from:
        return structs.replace(repeated, valid_from=new.valid_from, valid_until=new.valid_until)
    return repeated


def _add_to_meta(new: RevisionContent, name: str, value: int | str) -> RevisionContent:
    return structs.replace(new, meta=fields.encode_meta({**msgspec.json.decode(new.meta or "{}"), name: value}))


def _skip_revised(new: RevisionContent, statement: StoredStatement) -> Verdict:
    fact = statement.fact
    is_held_back = statement.decision != "corrected" and HELD_BACK_KEY in (fact.meta or ())
    return Verdict(
        new, f"it was {'partly retracted' if is_held_back else 'revised'} here (fact {fact.id[-8:]})", kept=fact.id
    )


def _is_same_row(new: FilePart, old: FilePart) -> bool:
    """Check whether a row differs only in its status or its columns."""
    has_all_values = record_values.collect_values(old.content) <= record_values.collect_cells(new.content)
    has_no_new_value = record_values.collect_values(new.content) <= record_values.collect_cells(old.content)
    return has_all_values or has_no_new_value or new.identify_record() == old.identify_record()


def _has_same_identity(new: RevisionContent, entry: Fact) -> bool:
    return to_part(entry).identify() == to_part(new).identify()


def _has_same_details(new: RevisionContent, entry: Fact) -> bool:
    is_same_start = not new.dated or entry.valid_from in (entry.recorded_at, new.valid_from)
    is_same_start |= statements.is_dated_by_git(entry.meta)
    return is_same_start and (new.type, new.valid_until) == (entry.type, entry.valid_until)


def _is_in_place(new: RevisionContent, entry: Fact) -> bool:
    has_same_labels = (new.content, new.key, new.thread, new.seq) == (entry.content, entry.key, entry.thread, entry.seq)
    files = file_parts.list_files(entry.meta)
    is_same_file = not files or set(file_parts.list_files(new.meta)) <= set(files)
    return has_same_labels and is_same_file and _has_same_details(new, entry)
