"""Text output of facts, search hits, briefings and projects."""

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base import limits, times
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.quoting import format_caveats
from cortex.cli.output.plain import format_pairs
from cortex.cli.terminal import (
    Screen,
    Spans,
    count_cells,
    cut,
    format_block,
    join_lines,
    mark_breaks,
    one_line,
    printable,
    wrap,
)
from cortex.documents.stored import team
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.anchors.stored import format_anchors, strip_records, summarize_anchors
from cortex.memory.gate.labels import list_doubts, omit_state
from cortex.memory.model import (
    LATER_LABEL,
    NAMED_FIELDS,
    ChainFact,
    ChangedFact,
    Fact,
    ForgetReceipt,
    NearbyFact,
    SlotValue,
    StoredFact,
    WrittenFact,
    describe_key_change,
    is_resolved_false,
)
from cortex.memory.ops.facts.replacing import describe_undo
from cortex.memory.recall import ranks
from cortex.memory.recall.fact_lines import format_age
from cortex.memory.versions.replacements import read_link, strip_links
from cortex.sessions.kept.captured import is_candidate
from cortex.sessions.kept.conversations import EXPIRED_ORDERS
from cortex.sessions.kept.kept_sessions import is_saved_session
from cortex.sessions.kept.session_turns import omit_turn_ids
from cortex.sessions.learned.records import QUOTE_KEY, Quote

if TYPE_CHECKING:  # a command imports only the operation that it runs
    from cortex.memory.ops.export.export import ExportReport
    from cortex.memory.ops.facts.authors import FactChange
    from cortex.memory.ops.facts.pin import PinResult
    from cortex.memory.ops.facts.projects import Projects, ProjectSummary, RenamedProject
    from cortex.memory.ops.facts.read import FactHistory, FactPage, FactView
    from cortex.memory.ops.facts.write import StoredFacts
    from cortex.memory.ops.search.search import SearchResult
    from cortex.memory.recall.briefings import Briefing
    from cortex.memory.search.search import Hit
    from cortex.memory.state_records import IncludeRule
    from cortex.trust.admission.policy import AdmissionRule

_QUOTED = "  | "
_LATER_CHARS_MAX = 400
_CHANGES_INDENT = " " * 6
_CONTENT_CELLS_MIN = 20
_BEGINNING_CHARS = 100
_SUMMARY_CHARS = 300
# `list --full` on a terminal shows this much of each fact.
LISTED_CHARS_MAX = 2_000
# Wrapped lines are indented past the id column, except on terminals narrower than _NARROW_CELLS.
_INDENT = " " * 10
_NARROW_INDENT = "  "
# The further hits of a file are indented below its first one.
_GROUP_INDENT = "  "
_NARROW_CELLS = 60


def format_fact_line(fact: Fact, screen: Screen, prefix: str = "", content: Spans | None = None) -> str:
    """Format a fact as one line: `7f3a9c2e  billing  decision  Invoices are sent on the 3rd  (claude-code, 2d)`."""
    head = prefix + _format_head(fact)
    tail = _format_tail(fact, screen)
    spans = content or [(join_lines(fact.content), False)]
    room = None if screen.width is None else screen.width - count_cells(head) - count_cells(tail)
    if room is not None and room >= _CONTENT_CELLS_MIN:
        return head + Screen(room, screen.color, screen.now).line(spans) + tail
    return screen.line([(head, False), *spans, (tail, False)])


def summarize_fact(fact: Fact, *, with_project: bool) -> tuple[str, str]:
    """Return the labels and the start of a fact's text, with a section's innermost heading or a decision's title."""
    labels = [shorten_id(fact.id)]
    if with_project:
        labels.append(fact.project)
    if fact.type != "knowledge":
        labels.append(fact.type)
    headings = _read_headings(fact)
    title, separator, _ = headings.partition(" > ")
    heading = headings.rpartition(" > ")[2]
    if fact.type == "decision" and separator:
        heading = f"{title}: "
    text = heading + fact.content[len(headings) :][:_SUMMARY_CHARS]
    if len(fact.content) - len(headings) > _SUMMARY_CHARS:
        text += "…"
    return "".join(f"{one_line(label)}  " for label in labels), join_lines(text)


def _format_compact_line(fact: Fact, screen: Screen, *, with_project: bool) -> str:
    """Fit a fact on one line of a terminal, with its source, or its author if it has none."""
    assert screen.width is not None
    head, text = summarize_fact(fact, with_project=with_project)
    source = _format_source(fact)
    source_screen = replace(screen, width=screen.width // 4 + 1)
    if count_cells(source) > screen.width // 4:
        source = source_screen.line([(source.rstrip("/").rpartition("/")[2], False)])
    tail = _format_tail(fact, screen, source)
    if fact.objection is not None:
        tail += "  objection"
    room = max(_CONTENT_CELLS_MIN, screen.width - count_cells(head + tail))
    return screen.line([(head, False), *cut([(text, False)], room), (tail, False)])


def _format_source(fact: Fact) -> str:
    """Return a fact's source, without the place in a file that follows its name."""
    source = fact.source or ""
    return one_line(source.partition("#")[0] if fact.meta else source)


def wrap_fact(fact: Fact, screen: Screen, chars_max: int = LISTED_CHARS_MAX) -> Iterator[str]:
    """Yield a fact and any objection to it. Wrap on a terminal, but use a single line in a pipe, for grep."""
    if screen.width is None:
        yield from _append_objection(format_fact_line(fact, screen), fact, screen)
        return
    text = join_lines(fact.content[:chars_max])
    if (more := len(fact.content) - chars_max) > 0:
        text += f"… [{format_count(more, 'more character')}: cortex show {shorten_id(fact.id)}]"
    yield from _wrap_with_tail([(_format_head(fact) + text, False)], fact, screen)


def _wrap_with_tail(spans: Spans, fact: Fact, screen: Screen) -> list[str]:
    """Wrap a fact's text, and append its source, author, age and objection. Each starts a new line unless it fits."""
    assert screen.width is not None
    indent = _choose_indent(screen.width)
    lines = screen.wrap(spans, indent)
    used = count_cells(replace(screen, color=False).wrap(spans, indent)[-1])
    source = _format_source(fact)
    for part in filter(None, (source and f"  [{source}]", _format_tail(fact, screen), _format_objection(fact))):
        used += count_cells(part)
        if used <= screen.width:
            lines[-1] += part
        else:
            lines += screen.wrap([(indent + part.lstrip(), False)], indent)
            used = count_cells(lines[-1])
    return lines


def _choose_indent(width: int) -> str:
    return _NARROW_INDENT if width < _NARROW_CELLS else _INDENT


def _format_head(fact: Fact, *, with_project: bool = True) -> str:
    project = f"{one_line(fact.project)}  " if with_project else ""
    return f"{shorten_id(fact.id)}  {project}{one_line(fact.type)}  "


def _format_tail(fact: Fact, screen: Screen, source: str = "") -> str:
    labels = ", retracted" if fact.retired_at is not None else ""
    if read_link(fact) is not None:
        labels += ", replaced"
    if is_candidate(fact):
        labels += ", candidate"
    if fact.pinned:
        labels += ", pinned"
    if read_link(fact) is not None or is_candidate(fact):  # these labels already say why it has ended
        fact = omit_state(fact, "ended")
    labels += "".join(f", {one_line(caveat)}" for caveat in fact.caveats)
    if fact.verdict != "none":
        labels += f", {fact.verdict}{' (resolved)' if fact.resolved else ''}"
    if fact.anchors:
        labels += f", {summarize_anchors(fact.anchors, terse=screen.width is not None)}"
    author = fact.actor
    if (committer := team.find_author(fact.content, fact.meta)) and not author.startswith(committer):
        author = f"{committer} as read by {author}"
    return f"  ({source or one_line(author)}, {format_age(fact.stated_at, screen.now)}{labels})"


def _format_objection(fact: Fact) -> str:
    if fact.objection is None:
        return ""
    voters = fact.objection.name_voters(one_line(fact.objection.agent))
    return f"  objection by {voters}: {one_line(fact.objection.reason)}"


def _append_objection(text: str, fact: Fact, screen: Screen) -> Iterator[str]:
    """Append the objection to a fact's line, or put it below if the terminal is too narrow for both."""
    objection = _format_objection(fact)
    if not objection or screen.width is None or count_cells(text + objection) <= screen.width:
        yield text + objection
    else:
        yield from (text, f"  {objection}")


def render_stored(fact: StoredFact, screen: Screen) -> Iterator[str]:
    yield from _append_objection(
        format_fact_line(fact, screen, "already stored  " if fact.duplicate else "stored  "), fact, screen
    )
    yield from format_anchors(fact.anchors)
    yield from (f"  {one_line(note)}" for note in (*fact.describe_audience(), *fact.notes))
    if is_resolved_false(fact):
        yield "  this fact was resolved as false, so briefings omit it"
    yield from _format_replaced(fact, screen)
    if fact.replaces is None:
        yield from _format_key_notes(fact)
    elif all(old.id != fact.replaces.id for old in fact.replaced):
        yield _format_related("replaces", fact.replaces, fact, screen)
    yield from (_format_related("resembles", other, fact, screen) for other in fact.nearest)
    if not fact.nearest:
        yield from _format_similar(fact.similar_to)
    elif not is_resolved_false(fact):
        yield f"  if this replaces one of them: cortex revise {shorten_id(fact.id)} --replaces ID"
    yield from _format_personal_data(fact)


def _format_replaced(fact: WrittenFact, screen: Screen) -> Iterator[str]:
    yield from (_format_related("replaces", old, fact, screen) for old in fact.replaced)
    if fact.replaced:
        yield f"  to undo: {', '.join(describe_undo(old.id) for old in fact.replaced)}"


def _format_replacement_chain(result: FactView | FactHistory, fact: Fact, screen: Screen) -> Iterator[str]:
    if read_link(fact) is not None and not result.replaced_by:
        yield "replaced by a fact that is private, forgotten or in a project that you cannot access"
    chains = {"replaced by:": result.replaced_by, "replaces:": result.replaced, "other versions:": result.versions}
    for heading, chain in chains.items():
        yield from [heading] if chain else []
        for linked in chain:
            span = f"from {_format_period(linked.valid_from, linked.valid_until, screen, 10)}"
            head = f"  {shorten_id(linked.id)}  {span}{', retracted' if linked.retracted else ''}"
            yield screen.line([(f"{head}{format_caveats(linked.caveats)}  {one_line(linked.content)}", False)])


def _format_related(relation: str, other: NearbyFact | ChainFact, fact: Fact, screen: Screen) -> str:
    project_label = "" if other.project == fact.project else f"{one_line(other.project)}  "
    head = f"  {relation} {shorten_id(other.id)}{format_caveats(other.caveats)}"
    return screen.line([(f"{head}  {project_label}{one_line(other.content)}", False)])


def _format_personal_data(fact: WrittenFact) -> Iterator[str]:
    if fact.personal:
        yield f"  contains personal data: {'; '.join(fact.personal)}"


def _format_similar(similar_to: list[str], indent: str = "  ") -> Iterator[str]:
    if similar_to:
        yield f"{indent}similar to {', '.join(map(shorten_id, similar_to))}"


def _format_key_notes(fact: ChangedFact) -> Iterator[str]:
    yield from (f"  {note}" for note in describe_key_change(fact, fact.slot_before, fact.slot_now, shorten_id))


def render_stored_batch(batch: StoredFacts, screen: Screen) -> Iterator[str]:
    for fact in batch.facts:
        yield from render_stored(fact, screen)
    yield f"{batch.stored} stored, {batch.duplicates} already stored"


def render_revised(fact: WrittenFact, screen: Screen) -> Iterator[str]:
    yield from render_changed(fact, screen)
    yield from _format_replaced(fact, screen)
    yield from _format_personal_data(fact)


def render_changed(fact: ChangedFact, screen: Screen) -> Iterator[str]:
    yield format_fact_line(fact, screen, "" if fact.retired_at is not None else f"revision {fact.revision}  ")
    yield from (f"  {one_line(note)}" for note in fact.notes)
    yield from _format_key_notes(fact)


def render_pin_result(fact: PinResult, screen: Screen) -> Iterator[str]:
    done = ("pinned", "already pinned") if fact.pinned else ("unpinned", "not pinned")
    yield format_fact_line(structs.replace(fact, pinned=False), screen, f"{done[not fact.changed]}  ")
    yield from (f"  {one_line(note)}" for note in fact.notes)


def render_fact_details(fact: FactView, screen: Screen) -> Iterator[str]:
    if fact.conversation is not None:
        yield from fact.conversation.format_lines()
        return
    yield format_fact_line(fact, screen, content=[(f"revision {fact.revision}", False)])
    yield from format_block(fact.content, _QUOTED)
    if is_saved_session(fact.type, fact.key):
        yield f"This is from an earlier session. {EXPIRED_ORDERS}"
    yield from format_evidence(fact.quote, fact.user_repeats)
    if fact.quote and is_candidate(fact) and fact.retired_at is None:
        yield one_line(f"Unsure: {fact.quote.doubt} Agents see it once you accept it in `cortex review`.")
    if fact.admission:
        yield one_line(fact.admission)
    yield from format_pairs(_list_details(fact, screen))
    yield from format_anchors(fact.anchors)
    yield from _format_replacement_chain(fact, fact, screen)
    yield from _format_later_facts(fact.later, screen)
    yield from _format_votes(fact, screen)
    for section in fact.note:
        yield format_fact_line(section, screen, content=[("in the same note", False)])
        yield from format_block(section.content, _QUOTED)
    if fact.revisions:
        yield "revisions:"
        yield from _format_revisions(fact.revisions, screen)
    yield from _format_changes(fact.changes, screen)
    if fact.slot:
        yield f"values of {one_line(fact.key or '')}:"
        yield from _format_key_values(fact.slot, screen)


def format_evidence(quote: Quote | None, user_repeats: int) -> Iterator[str]:
    if quote is not None:
        yield one_line(f"You wrote in {quote.client} on {quote.at[:10]}: “{quote.text}”")
    if user_repeats:
        yield f"You have repeated it {format_count(user_repeats, 'time')}."


def _format_votes(fact: FactView, screen: Screen) -> Iterator[str]:
    if not fact.votes and fact.verdict == "none":
        return
    from cortex.cli.output import votes  # only `show` prints votes, so other commands skip this import

    resolved = " (resolved)" if fact.resolved else ""
    yield f"votes: score {fact.consensus_score:.2f}, verdict {fact.verdict}{resolved}"
    if fact.resolution is not None:
        yield from votes.format_resolution(fact.resolution, screen)
    if fact.missing:
        yield f"needed for a verdict: {'; '.join(fact.missing)}"
    yield from votes.format_votes(fact.votes, screen)


def render_page(result: FactPage, screen: Screen) -> Iterator[str]:
    with_project = len({fact.project for fact in result.facts}) > 1
    for fact in result.facts:
        if screen.width is None or screen.full:
            yield from wrap_fact(fact, screen)
        else:
            yield _format_compact_line(fact, screen, with_project=with_project)
    if not result.facts:
        yield "no facts"
    if result.unchecked:
        yield (
            f"note: the code of {format_count(result.unchecked, 'fact')} could not be checked; `cortex list` marks them"
        )
    yield from (f"note: {one_line(note)}" for note in result.notes)
    if result.next is not None and screen.width is not None and len(result.facts) < limits.PAGE_DEFAULT:
        yield "more: raise --limit"
    elif result.next is not None:
        yield f"more: --cursor {result.next}"


def render_history(result: FactHistory, screen: Screen) -> Iterator[str]:
    yield from _format_revisions(result.revisions, screen)
    yield from _format_changes(result.changes, screen)
    yield from _format_replacement_chain(result, result.revisions[-1], screen)
    if result.slot:
        yield "values of the fact key:"
        yield from _format_key_values(result.slot, screen)


def _format_changes(changes: list[FactChange], screen: Screen) -> Iterator[str]:
    if any(change.api_key for change in changes):
        yield "changes:"
        for change in changes:
            label = change.kind if change.revision is None else f"r{change.revision}"
            api_key = (
                "" if change.api_key is None else f", {change.api_key.describe()} ({shorten_id(change.api_key.id)})"
            )
            time = f"{change.at[:19]}Z" if screen.width is None else times.format_local(change.at)
            yield f"  {label:<7}  {time}  {one_line(change.actor + api_key)}"


def render_search_results(result: SearchResult, screen: Screen) -> Iterator[str]:
    with_project = len({hit.fact.project for hit in result.hits}) > 1
    indented = replace(screen, width=screen.width and screen.width - len(_GROUP_INDENT))
    for first, *others in ranks.group_by_document(result.hits, lambda hit: hit.fact):
        yield from _format_hit(first, screen, with_project=with_project, names_file=True)
        for hit in others:
            lines = _format_hit(hit, indented, with_project=with_project, names_file=False)
            yield from (_GROUP_INDENT + line for line in lines)
    if not result.hits:
        words = f" for {one_line(', '.join(result.terms))}" if result.terms else ""
        ignored = f" (ignored: {one_line(', '.join(result.ignored))})" if result.ignored else ""
        yield f"no results{words}{ignored}"
    if result.period is not None:
        yield f"note: {one_line(result.period.describe())}"
    for note in result.notes:
        yield f"note: {one_line(note)}"
    if result.pending:
        yield f"note: {result.describe_pending()}"


def render_briefing(brief: Briefing, screen: Screen) -> Iterator[str]:
    # A briefing has only the joiners that its words need.
    for line in brief.text.split("\n"):
        yield re.sub("[^\u200c\u200d]+", lambda part: printable(part[0]), line)


def render_forget_receipt(result: ForgetReceipt, screen: Screen) -> Iterator[str]:
    yield f"{result.state}  {shorten_id(result.id)}  revisions: {result.revisions}, ledger entry: {result.entry}"
    if result.residue:
        yield f"  fragments of the text that remain in the database files: {result.residue}"
    yield f"  {one_line(result.note)}"


def render_export(report: ExportReport, screen: Screen) -> Iterator[str]:
    yield f"facts  {report.facts}"
    if report.path is not None:
        yield f"path   {one_line(report.path)}"
    if report.omitted_private:
        yield f"note: left out {format_count(report.omitted_private, 'private fact')}; add --include-private"
    if report.omitted_retracted:
        retracted = format_count(report.omitted_retracted, "retracted or moved fact")
        yield f"note: left out {retracted}; add --history (JSON Lines or CSV)"
    if report.only_project is not None:
        project = one_line(report.only_project)
        yield f"note: exported only the project {project}; --all-projects adds the others and your private facts"
    yield from (f"note: {one_line(note)}" for note in report.notes)


def render_projects(result: Projects, screen: Screen) -> Iterator[str]:
    yield from (one_line(f"{one.old} is now {one.new}") for one in result.renames)
    for summary in result.projects:
        mark = "* " if summary.name == result.current else "  "
        yield mark + _format_project(summary, screen)
    if result.current is not None and not any(summary.name == result.current for summary in result.projects):
        yield f"* {one_line(result.current)}  facts: 0"
    yield from (f"rule: {format_rule(rule)}" for rule in result.rules)
    yield from (f"rule: {format_include(rule)}" for rule in result.include_rules)
    yield from (f"note: {one_line(note)}" for note in result.notes)


def format_rule(rule: AdmissionRule) -> str:
    publishers = f", published by {', '.join(rule.publishers)}" if rule.publishers else ""
    checker = f", checked by {rule.checker}" if rule.checker else ""
    return one_line(f"{rule.pattern} is {rule.admit}{publishers}{checker}")


def format_include(rule: IncludeRule) -> str:
    return one_line(f"{rule.pattern} {'includes' if rule.is_included else 'does not include'} {rule.project}")


def render_renamed_project(summary: RenamedProject, screen: Screen) -> Iterator[str]:
    yield _format_project(summary, screen)


def _format_project(summary: ProjectSummary, screen: Screen) -> str:
    changed_at = f"  changed {format_age(summary.changed_at, screen.now)} ago" if summary.changed_at else ""
    count = summary.current_facts
    includes = f"  includes {one_line(', '.join(summary.includes))}" if summary.includes else ""
    return f"{one_line(summary.name)}  facts: {count}{changed_at}{'  reviewed' * summary.reviewed}{includes}"


def _format_time(stored: str, screen: Screen) -> str:
    """Return local time for a terminal, and the stored form for scripts."""
    return stored if screen.width is None else times.format_local(stored)


def _format_period(start: str, end: str | None, screen: Screen, chars: int | None = None) -> str:
    return " to ".join(_format_time(time, screen)[:chars] for time in (start, end) if time)


def _list_authors(fact: FactView, screen: Screen) -> list[tuple[str, str]]:
    at = _format_time(fact.recorded_at, screen)
    if fact.entry.restored_by is None:
        return [("recorded", f"{at} by {fact.actor}")]
    return [("author", fact.actor), ("restored", f"{at} by {fact.entry.restored_by}")]


def _list_details(fact: FactView, screen: Screen) -> list[tuple[str, str]]:
    meta = strip_links(strip_records(omit_turn_ids(fact.meta)))
    if meta and fact.quote:
        meta = {name: item for name, item in meta.items() if name != QUOTE_KEY} or None
    validity = _format_period(fact.valid_from, fact.valid_until, screen)
    return [
        ("id", fact.id),
        ("confidence", fact.confidence),
        *((name, str(value)) for name in NAMED_FIELDS if (value := getattr(fact, name)) is not None),
        *((("tags", ", ".join(fact.tags)),) if fact.tags else ()),
        *((("meta", json.dumps(meta, ensure_ascii=False)),) if meta is not None else ()),
        ("valid from", validity),
        *((("repeated", _format_time(fact.repeated_at, screen)),) if fact.repeated_at is not None else ()),
        *_list_authors(fact, screen),
        *((("origin", fact.origin.describe()),) if fact.origin is not None else ()),
        *((("proven by", fact.origin.key),) if fact.origin is not None and fact.origin.key else ()),
        *((("person", fact.person),) if fact.person is not None else ()),
        *((("retracted", _format_time(fact.retired_at, screen)),) if fact.retired_at is not None else ()),
        *(
            (("current value", f"{shorten_id(fact.slot_now)} (not this fact)"),)
            if fact.slot_now not in {None, fact.id}
            else ()
        ),
        *(
            (("CHANGED", "this fact does not match the ledger: run `cortex ledger verify`"),)
            if not fact.unchanged
            else ()
        ),
        ("ledger", f"{fact.entry.origin} entry {fact.entry.idx}"),
        ("digest", fact.entry.digest),
        *((("similar to", ", ".join(map(shorten_id, fact.similar_to))),) if fact.similar_to else ()),
        *((("contradicts", ", ".join(map(shorten_id, fact.contradicts))),) if fact.contradicts else ()),
    ]


def _format_revisions(revisions: list[Fact], screen: Screen) -> Iterator[str]:
    for number, fact in enumerate(revisions):
        # A revision that was retired before its successor was recorded had been retracted.
        was_revised = fact is not revisions[-1] and str(fact.retired_at) >= revisions[number + 1].recorded_at
        current = structs.replace(fact, retired_at=None) if was_revised else fact
        if screen.width is not None:  # show the age of each revision, since they usually share one start
            current = structs.replace(current, valid_from=fact.recorded_at, repeated_at=None)
        yield format_fact_line(current, screen, f"  r{fact.revision}  ")
        if number == 0 or screen.width is None:  # scripts read one line per revision, in a fixed form
            continue
        if changes := _describe_changes(revisions[number - 1], fact):
            yield from wrap(_CHANGES_INDENT + changes, screen.width, _CHANGES_INDENT)


def _describe_changes(before: Fact, after: Fact) -> str:
    """Describe the changes to the fields that a fact's line does not show."""
    changes = []
    for name in FACT_FIELDS:
        old = getattr(before, name)
        new = getattr(after, name)
        if old != new and name not in ("content", "type", "meta"):
            changes.append(f"{name}: {_format_field(new)} (was {_format_field(old)})")
    if strip_links(before.meta) != strip_links(after.meta) and before.content == after.content:
        changes.append("meta changed")
    return "; ".join(changes)


def _format_field(value: object) -> str:
    if value is None or value == []:
        return "none"
    return one_line(", ".join(value) if isinstance(value, list) else str(value))


def _format_key_values(slot: list[SlotValue], screen: Screen) -> Iterator[str]:
    for span in slot:
        period = f"  from {_format_period(span.since, span.until, screen)}  "
        tail = f"  ({shorten_id(span.id)}){format_caveats(span.caveats)}"
        yield screen.line([(period, False), (one_line(span.content), False), (tail, False)])


def _format_hit(hit: Hit, screen: Screen, *, with_project: bool, names_file: bool) -> Iterator[str]:
    if screen.width is None:
        yield from _format_piped_hit(hit, screen, names_file=names_file and ranks.is_document_part(hit.fact))
    else:
        yield from _wrap_hit(hit, screen, with_project=with_project, names_file=names_file)
    yield from _format_hit_details(hit, screen)


def _format_piped_hit(hit: Hit, screen: Screen, *, names_file: bool) -> Iterator[str]:
    marked = _highlight_snippet(hit)
    # If the snippet is the start of the fact, a second line would only repeat it.
    is_at_start = _is_snippet_at_start(hit)
    content = marked if is_at_start else [(_truncate_content(hit.fact.content), False)]
    file = f"  [{_format_source(hit.fact)}]" if names_file else ""
    yield format_fact_line(hit.fact, screen, content=content) + file + _format_objection(hit.fact)
    if not is_at_start:
        yield screen.line([("    ", False), *marked])


def _wrap_hit(hit: Hit, screen: Screen, *, with_project: bool, names_file: bool) -> Iterator[str]:
    """Yield the matching text. For a section of a document, or a match far into a text, a line of context leads."""
    assert screen.width is not None
    head = _format_head(hit.fact, with_project=with_project)
    headings = _read_headings(hit.fact)
    skipped = 0
    if headings and hit.snippet.startswith(headings.rstrip()):
        skipped = len(hit.snippet) - len(hit.snippet.removeprefix(headings.rstrip()).lstrip())
    spans = [(re.sub(" +", " ", text), bold) for text, bold in _highlight_snippet(hit, skipped)]
    if headings or not _is_snippet_at_start(hit):
        context = _fit_headings(headings, screen.width - count_cells(head)) or _truncate_content(hit.fact.content)
        yield screen.line([(head + context, False)])
        head = _choose_indent(screen.width)
    fact = hit.fact if names_file else structs.replace(hit.fact, source=None)
    yield from _wrap_with_tail([(head, False), *spans], fact, screen)


def _read_headings(fact: Fact) -> str:
    """Return the headings that an import put in front of a section's text."""
    if not fact.meta:
        return ""
    from cortex.documents.stored.file_parts import FilePart  # only imported facts need it

    return FilePart(fact.content, fact.key, fact.source, json.dumps(fact.meta), None, None).split_label()[0]


def _fit_headings(headings: str, width: int) -> str:
    """Drop the outer headings until the rest fits, because the inner ones tell sections apart."""
    text = one_line(headings).removesuffix(":")
    names = text.split(" > ")
    while count_cells(text) > width and len(names) > 1:
        del names[0]
        text = " > ".join(["…", *names])
    return text


def _is_snippet_at_start(hit: Hit) -> bool:
    return not hit.snippet.startswith("…") or hit.fact.content.startswith("…")


def _format_hit_details(hit: Hit, screen: Screen) -> Iterator[str]:
    yield from _format_later_facts(hit.later, screen, "    ")
    yield from _format_similar(hit.similar_to, "    ")
    for reason in hit.explain:
        yield f"    {one_line(reason.list)}: rank {reason.rank}, score {reason.score:g}"
    for turn in hit.context:
        yield format_fact_line(turn, screen, f"    {turn.seq}  " if turn.seq is not None else "    ")


def _truncate_content(content: str) -> str:
    flat = join_lines(content[: 2 * _BEGINNING_CHARS])
    return flat if len(content) <= _BEGINNING_CHARS else f"{flat[:_BEGINNING_CHARS].rstrip()}…"


def _highlight_snippet(hit: Hit, position: int = 0) -> Spans:
    spans: Spans = []
    for start, end in hit.highlights:
        if start < position:
            continue
        spans += [(mark_breaks(hit.snippet[position:start]), False), (printable(hit.snippet[start:end]), True)]
        position = end
    return [*spans, (mark_breaks(hit.snippet[position:]), False)]


def _format_later_facts(later: list[Fact], screen: Screen, indent: str = "") -> Iterator[str]:
    """Yield a line for each later, related fact. On a terminal the label gets its own line, to leave them room."""
    label = f"{indent}{LATER_LABEL}:"
    if later and screen.width is not None:
        yield label
        label = f"{indent} "
    for fact in later:
        from cortex.memory.facts.shortening import shorten_fact  # few facts have a later one

        text = join_lines(shorten_fact(fact, _LATER_CHARS_MAX))
        disputed = ", objected to" if fact.objection else ""
        about = f"({one_line(fact.actor)}, {format_age(fact.stated_at, screen.now)}{disputed})"
        name = shorten_id(fact.id) + format_caveats(list_doubts(fact))
        yield screen.line([(f"{label} {name}  {text}  {about}", False)])
