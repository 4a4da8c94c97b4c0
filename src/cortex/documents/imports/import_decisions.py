"""Puts each entry of an imported file to `rule.decide`, and builds the revisions that follow from the outcome."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.db.connect import Tx, query_value
from cortex.documents.entries import rule, sentences, statements, versions
from cortex.documents.entries.rule import OVERRULES_KEY, Outcome, Statement
from cortex.documents.entries.statements import HELD_BACK_KEY, PastEntries, StoredStatement, to_part
from cortex.documents.imports import dismissed_copies
from cortex.documents.imports.dismissed_copies import DismissedEntries, Original
from cortex.memory.changes import facts, restored_facts
from cortex.memory.changes.restored_facts import RestoredFact
from cortex.memory.erasure.forgotten_lines import ForgottenLines
from cortex.memory.facts import entry_marks, file_parts, lookup
from cortex.memory.facts.text_lines import Words
from cortex.memory.model import GIT_META_KEY, SHARED_AS_KEY, Fact, RevisionContent
from cortex.memory.versions import histories, replacements
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.facts import holding_back

_HELD_BACK = "has sentences that were retracted here, which are held back"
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
    fact `shared_id` that was shared. `kept` is a fact that already stands for the entry, and `dismissed`
    one whose dismissal holds it back. It also continues the `merged` facts, whose entries were edited to equal it.
    """

    new: RevisionContent
    reason: str = ""
    notices: tuple[str, ...] = ()
    revisions: tuple[RevisionContent, ...] = ()
    earlier: Fact | None = None
    shared_id: str | None = None
    kept: str | None = None
    dismissed: Fact | None = None
    merged: tuple[Fact, ...] = ()
    # The tags that the merged facts had beyond the limit.
    dropped_tags: tuple[str, ...] = ()


class UserDecisions:
    """A person's decisions about the entries of the imported files, in one database."""

    def __init__(self) -> None:
        self._past: dict[str, PastEntries] = {}
        self._may_exist: dict[str, bool] = {}
        self._dismissed: dict[str, DismissedEntries] = {}
        self._forgotten: ForgottenLines | None = None
        # The facts that an entry of this import continues. No second entry may.
        self.claimed: set[str] = set()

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

    def read_dismissed(self, tx: Tx, project: str, now: str) -> DismissedEntries:
        if project not in self._dismissed:
            self._dismissed[project] = DismissedEntries(tx, project, now)
        return self._dismissed[project]

    def expire_outlived(self) -> None:
        """Let the next files of this import see the entries that have just left theirs."""
        for past in self._past.values():
            past.expire_outlived()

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
        original = None if verdict.reason or verdict.kept else self._find_original(verdict)
        return verdict if original is None else self._hold_back_copied(verdict, original)

    def judge_whole(self, new: RevisionContent) -> Verdict:
        """Decide about an entry only by the facts that had its whole text, not by larger ones with its sentences."""
        if self._forgotten and (self._forgotten.has_text(new) or self._forgotten.find_shared(new)):
            return self.judge(new)
        if not self._list_same(new) or self.is_stored(new):
            return Verdict(new)
        return self._judge_text(new, None)

    def _find_original(self, verdict: Verdict) -> Original | None:
        """Find a dismissed entry, outside this entry's own history, from which it has taken sentences."""
        last = (verdict.new, *verdict.revisions)[-1]
        if isinstance(last, RestoredFact) or not self._read_past(last.project):
            return None
        part = to_part(last)
        if not dismissed_copies.is_prose(part):
            return None
        dismissed = self._decisions.read_dismissed(self._tx, last.project, self._now)
        if not dismissed:
            return None

        def is_current(words: Words) -> bool:
            return bool(self._forgotten.find_holders(self._tx, words, last.project))

        before = statements.split_label(to_part(verdict.earlier))[1] if verdict.earlier else ""
        original = dismissed.find_original(self._tx, part, before, is_current)
        return None if original is None or self.is_stored(verdict.new) else original

    def _hold_back_copied(self, verdict: Verdict, original: Original) -> Verdict:
        last = (verdict.new, *verdict.revisions)[-1]
        label, body = statements.split_label(to_part(last))
        outcome = rule.decide(Statement("", "", retracted=original.dismissed), body)
        if outcome.action == "hold":
            return Verdict(verdict.new, original.statement.dismissal or "it was retracted here")
        rest = structs.replace(last, content=label + outcome.text, salt=self._ctx.new_salt())
        if last.content == verdict.new.content:  # a corrected text remains the person's
            rest = _add_to_meta(rest, HELD_BACK_KEY, original.statement.fact.id)
        return verdict._replace(revisions=(*verdict.revisions[:-1], rest), notices=(*verdict.notices, _HELD_BACK))

    def _judge_entry(self, new: RevisionContent, earlier_id: str | None) -> Verdict:
        rest = self._remove_forgotten(new, earlier_id)
        shared = self._find_shared(new, rest) if self._ctx.settings.is_private_file else None
        is_plain = rest is new and not (earlier_id or shared or self._list_same(new))
        if is_plain:
            return Verdict(new)
        if self.is_stored(new):
            return self._keep_stored(new)
        removal = "retracted" if rest is not new and self._forgotten.is_only_dismissed(new) else "forgotten"
        if rest is None:
            return Verdict(new, f"it was {removal} here")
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
            notice = f"still has lines that were {removal} here, which are held back; delete them from the file"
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

    def overrule(self, new: RevisionContent, earlier_id: str | None, merged_ids: Sequence[str]) -> Verdict:
        """Store an entry as it is, whatever was decided about it."""
        history = lookup.read_history(self._tx, earlier_id) if earlier_id and not self.is_stored(new) else []
        if not history:
            return Verdict(new)
        merged = tuple(statement.fact for statement in self._read_statements(merged_ids))
        return self._merge_details(Verdict(new, earlier=history[-1], merged=merged))

    def merge(self, verdict: Verdict, fact_ids: Sequence[str]) -> Verdict:
        """Let an entry continue further facts, whose entries were edited to equal it. The decisions about all apply."""
        if verdict.reason or verdict.kept:
            return verdict
        for other in self._read_statements(fact_ids):
            last = (verdict.new, *verdict.revisions)[-1]
            # The other entry is gone, so its fact needs a next version even if the text is the same.
            step = self._continue(last, other._replace(has_lapsed=True))
            if step.dismissed:
                return step._replace(new=verdict.new)
            # The review can ask about only one overruled correction. A fact that is not continued stays the person's.
            if len(step.revisions) > 1 and len(verdict.revisions) > 1:
                continue
            if step.revisions:
                notices = tuple(dict.fromkeys((*verdict.notices, *step.notices)))
                verdict = verdict._replace(revisions=(*verdict.revisions[:-1], *step.revisions), notices=notices)
            if step.earlier:
                verdict = verdict._replace(merged=(*verdict.merged, other.fact))
        return self._merge_details(verdict)

    def _merge_details(self, verdict: Verdict) -> Verdict:
        """Repeat a person's changes to the details of all merged facts, so that the latest wins."""
        if not verdict.merged:
            return verdict
        fact_ids = [fact.id for fact in (verdict.earlier, *verdict.merged) if fact]
        kept = [statement for statement in self._read_statements(fact_ids) if not statement.dismissal]
        if not kept:
            return verdict
        edits = sorted((edit for statement in kept for edit in statement.edits), key=lambda edit: edit[1].recorded_at)
        last = (verdict.new, *verdict.revisions)[-1]
        repeated = structs.replace(_repeat_details(last, kept[0]._replace(edits=edits)), key=last.key)
        if kept[0].decision == "corrected":  # the text remains the person's, even if sentences are held back
            repeated = _remove_from_meta(repeated, HELD_BACK_KEY)
        if repeated != last:
            repeated = structs.replace(repeated, salt=self._ctx.new_salt())
            verdict = verdict._replace(revisions=(*verdict.revisions[:-1], repeated))
        tags, _ = repeat_labels(msgspec.json.decode(verdict.new.tags), {}, edits)
        return verdict._replace(dropped_tags=tuple(tags[: -limits.TAGS_MAX]))

    def _read_statements(self, fact_ids: Sequence[str]) -> list[StoredStatement]:
        return [found for one in fact_ids if (found := statements.read_statement(self._tx, one, self._now))]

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
        if same.has_lapsed or statements.get_statement(same.entry) == statements.get_statement(same.fact):
            return Verdict(new)
        # The entry is a copy of one that was corrected. Each file has a fact for its section, but they share a row's.
        if to_part(new).is_section and new.key != same.entry.key:
            return self._continue(new, same)._replace(earlier=None)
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
        return max(found, key=lambda one: (one.entry.key == new.key, one.entry.recorded_at), default=None)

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
        if self._is_untouched(earlier, new.key):
            return Verdict(new, earlier=earlier.fact)
        part = to_part(new)
        body = statements.split_label(part)[1]
        source, statement = self._describe(earlier, body)
        statement = statement._replace(is_record=part.is_record)
        if part.is_record and statement.decision == "dismissed":
            has_same_subject = part.identify_record() == to_part(earlier.entry).identify_record()
            body = statement.last_read if has_same_subject else body
        has_moved = source is not earlier or not (earlier.edits and _is_in_place(new, earlier.entry))
        outcome = rule.decide(statement, body, has_moved=has_moved)
        if outcome.action == "add" and outcome.text == body:
            return Verdict(new)
        if outcome.action == "add":
            return self._build_version(new, source._replace(edits=[]), outcome)
        if outcome.action == "hold":
            return Verdict(new, source.dismissal or "it was retracted here", dismissed=source.fact)
        if outcome.action == "keep":
            return _skip_revised(new, earlier)
        return self._build_version(new, source, outcome)._replace(earlier=earlier.fact)

    def _is_untouched(self, earlier: StoredStatement, key: str | None) -> bool:
        """Check that no decision applies to a statement, so that an entry with this key continues it as it is."""
        fact = earlier.fact
        if earlier.decision != "none" or earlier.edits or fact.resolved or fact.content != earlier.entry.content:
            return False
        if earlier.has_lapsed and key == fact.key:  # a person may have used the key since
            return False
        return OVERRULES_KEY not in (fact.meta or ()) and not statements.may_have_earlier_decisions(self._tx, fact.id)

    def _describe(self, earlier: StoredStatement, body: str) -> tuple[StoredStatement, Statement]:
        """Describe a statement with the decisions in its whole history. Also return the version that they are from."""
        if earlier.fact.resolved and earlier.fact.verdict != "verified":
            earlier = earlier._replace(decision="dismissed", dismissal="it was resolved as false here")
        statement = earlier.describe()
        if statement.last_read == body or not statements.may_have_earlier_decisions(self._tx, earlier.fact.id):
            return earlier, statement
        source = earlier
        retracted: frozenset[Words] = frozenset()
        for version in statements.list_earlier(self._tx, earlier, self._now):
            described = version.describe()
            if version.decision == "dismissed":
                retracted |= sentences.collect(described.last_read) | sentences.collect(described.text)
            elif retracted:
                retracted -= sentences.collect(described.text)
            if described.last_read == body and earlier.decision == "none":
                # The file went back to a text that was corrected, so the correction applies again.
                source = version if version.decision == "corrected" else earlier
        if retracted:
            return earlier, statement._replace(retracted=retracted - sentences.collect(statement.text))
        return source, source.describe()

    def _build_version(self, new: RevisionContent, earlier: StoredStatement, outcome: Outcome) -> Verdict:
        """Build the revisions that repeat a person's changes. The entry itself is stored first, as it was read."""
        last = _repeat_details(new, earlier)
        notices = []
        label, body = statements.split_label(to_part(new))
        if outcome.text != body:
            has_label = earlier.fact.content.startswith(statements.split_label(to_part(earlier.entry))[0].rstrip())
            needs_label = has_label or earlier.dismissal or outcome.is_files_own
            last = structs.replace(last, content=(label if needs_label else "") + outcome.text)
            if earlier.decision == "corrected" and not outcome.is_files_own:
                notices.append("was revised here, and keeps the revised text")
            else:
                last = _add_to_meta(last, HELD_BACK_KEY, 1)
                notices.append(_HELD_BACK)
        if last.key == earlier.fact.key and (holder := statements.find_replacement(self._tx, earlier.fact, self._now)):
            if statements.find_anchor(to_part(new)) is None:
                notices.append(f"has changed, and replaces fact {holder[-8:]}, which was stored under its key")
            else:
                last = structs.replace(last, key=str(last.key)[: limits.KEY_CHARS_MAX - len(_SECOND_KEY)] + _SECOND_KEY)
                notices.append(f"has changed, and is stored next to fact {holder[-8:]}, which had replaced it")
        revisions = [] if last == new else [last]
        is_too_long = len(last.content.encode()) > limits.CONTENT_BYTES_MAX
        overruled = earlier.fact.content if outcome.overrules or is_too_long else self._find_overruled(earlier.fact)
        if overruled is not None and overruled != last.content:
            last = structs.replace(last, content=new.content) if is_too_long else last
            revisions = [structs.replace(_repeat_details(new, earlier), content=overruled, key=last.key)]
            revisions.append(_add_to_meta(last, OVERRULES_KEY, 2))
            notices = ["has changed where it was revised here; `cortex review` asks which text is right"]
        salted = tuple(structs.replace(one, salt=self._ctx.new_salt()) for one in revisions)
        return Verdict(new, notices=tuple(notices), revisions=salted)

    def _find_overruled(self, fact: Fact) -> str | None:
        """Return the correction that a file overruled, if the review has yet to ask about it."""
        if OVERRULES_KEY not in (fact.meta or ()) or versions.is_reviewed(self._tx, fact.id):
            return None
        overruled = entry_marks.find_overruled(self._tx, fact.id)
        return None if overruled is None else overruled.content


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


def _remove_from_meta(new: RevisionContent, name: str) -> RevisionContent:
    meta = msgspec.json.decode(new.meta or "{}")
    if meta.pop(name, None) is None:
        return new
    return structs.replace(new, meta=fields.encode_meta(meta))


def _skip_revised(new: RevisionContent, statement: StoredStatement) -> Verdict:
    fact = statement.fact
    is_held_back = statement.decision != "corrected" and HELD_BACK_KEY in (fact.meta or ())
    return Verdict(
        new, f"it was {'partly retracted' if is_held_back else 'revised'} here (fact {fact.id[-8:]})", kept=fact.id
    )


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
