"""Facts, hits, briefings and projects as lines for people."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base.ids import short
from cortex.base.plurals import counted
from cortex.cli.output.later_facts import later_lines
from cortex.cli.output.plain import details
from cortex.cli.terminal import Screen, Spans, block, cells, one_line, printable, wrap
from cortex.memory.anchors.lines import format_anchors, summarize_anchors
from cortex.memory.anchors.stored import strip_records
from cortex.memory.captured import is_candidate
from cortex.memory.model import (
    NAMED_FIELDS,
    ChainFact,
    ChangedFact,
    Fact,
    ForgetReceipt,
    NearbyFact,
    SlotValue,
    StoredFact,
    WrittenFact,
    is_resolved_false,
    slot_notes,
)
from cortex.memory.recall.fact_lines import age
from cortex.memory.replacements import read_link, strip_links
from cortex.ops.facts.replacing import describe_undo

if TYPE_CHECKING:  # a command imports only the operation that it runs
    from cortex.memory.recall.briefings import Briefing
    from cortex.memory.search.search import Hit
    from cortex.ops.facts.authors import FactChange
    from cortex.ops.facts.pin import PinResult
    from cortex.ops.facts.projects import Projects, ProjectSummary
    from cortex.ops.facts.read import FactHistory, FactPage, FactView
    from cortex.ops.facts.write import StoredFacts
    from cortex.ops.search.search import SearchResult

_QUOTED = "  | "
_CONTENT_CELLS_MIN = 20
_BEGINNING_CHARS = 100
# A list on a terminal shows this much of each fact.
LISTED_CHARS_MAX = 2_000
# Wrapped lines leave the column of ids free, unless the terminal is narrower than this.
_INDENT, _NARROW_INDENT, _NARROW_CELLS = " " * 10, "  ", 60


def line(fact: Fact, screen: Screen, before: str = "", content: Spans | None = None) -> str:
    """A fact on one line: `7f3a9c2e  billing  decision  Invoices are sent on the 3rd  (claude-code, 2d)`."""
    head, tail = before + _format_head(fact), _format_tail(fact, screen)
    spans = content or [(one_line(fact.content), False)]
    room = None if screen.width is None else screen.width - cells(head) - cells(tail)
    if room is not None and room >= _CONTENT_CELLS_MIN:
        return head + Screen(room, screen.color, screen.now).line(spans) + tail
    return screen.line([(head, False), *spans, (tail, False)])


def wrap_fact(fact: Fact, screen: Screen, chars_max: int = LISTED_CHARS_MAX) -> Iterator[str]:
    """A fact's line and the objection to it, wrapped on a terminal. In a pipe it stays one complete line, for grep."""
    if screen.width is None:
        yield from _with_objection(line(fact, screen), fact, screen)
        return
    text = one_line(fact.content[:chars_max])
    if (more := len(fact.content) - chars_max) > 0:
        text += f"… [{counted(more, 'more character')}: cortex show {short(fact.id)}]"
    indent = _NARROW_INDENT if screen.width < _NARROW_CELLS else _INDENT
    lines, tail = wrap(_format_head(fact) + text, screen.width, indent), _format_tail(fact, screen)
    for part in filter(None, (tail, _format_objection(fact))):
        if cells(lines[-1] + part) <= screen.width:
            lines[-1] += part
        else:
            lines += wrap(indent + part.lstrip(), screen.width, indent)
    yield from lines


def _format_head(fact: Fact) -> str:
    return f"{short(fact.id)}  {one_line(fact.project)}  {one_line(fact.type)}  "


def _format_tail(fact: Fact, screen: Screen) -> str:
    retracted = ", retracted" if fact.retired_at is not None else ""
    if read_link(fact) is not None:
        retracted += ", replaced"
    if is_candidate(fact):
        retracted += ", candidate"
    if fact.pinned:
        retracted += ", pinned"
    if fact.verdict != "none":
        retracted += f", {fact.verdict}{' (resolved)' if fact.resolved else ''}"
    if fact.anchors:
        retracted += f", {summarize_anchors(fact.anchors, terse=screen.width is not None)}"
    return f"  ({one_line(fact.actor)}, {age(fact.valid_from, screen.now)}{retracted})"


def _format_objection(fact: Fact) -> str:
    if fact.objection is None:
        return ""
    who = fact.objection.name_voters(one_line(fact.objection.agent))
    return f"  objection by {who}: {one_line(fact.objection.reason)}"


def _with_objection(text: str, fact: Fact, screen: Screen) -> Iterator[str]:
    """A fact's line with the objection to it, which goes below where the terminal is too narrow for both."""
    objection = _format_objection(fact)
    if not objection or screen.width is None or cells(text + objection) <= screen.width:
        yield text + objection
    else:
        yield from (text, f"  {objection}")


def stored(fact: StoredFact, screen: Screen) -> Iterator[str]:
    yield from _with_objection(line(fact, screen, "already there  " if fact.duplicate else "stored  "), fact, screen)
    yield from format_anchors(fact.anchors)
    yield from (f"  {one_line(note)}" for note in fact.notes)
    if is_resolved_false(fact):
        yield "  it was resolved as false, so it is not recalled"
    yield from _ended(fact, screen)
    if fact.replaces is None:
        yield from _slot_of(fact)
    elif all(old.id != fact.replaces.id for old in fact.replaced):
        yield _nearby("replaces", fact.replaces, fact, screen)
    yield from (_nearby("resembles", other, fact, screen) for other in fact.nearest)
    if not fact.nearest:
        yield from similar_facts(fact.similar_to)
    elif not is_resolved_false(fact):
        yield f"  if one is outdated now: cortex revise {short(fact.id)} --replaces ID"
    yield from _personal(fact)


def _ended(fact: WrittenFact, screen: Screen) -> Iterator[str]:
    yield from (_nearby("replaces", old, fact, screen) for old in fact.replaced)
    if fact.replaced:
        yield f"  to undo: {', '.join(describe_undo(old.id) for old in fact.replaced)}"


def _chain(found: "FactView | FactHistory", fact: Fact, screen: Screen) -> Iterator[str]:
    """The facts that replaced this one, and those that it replaced."""
    if read_link(fact) is not None and not found.replaced_by:
        yield "replaced by a fact that is private, forgotten or out of reach"
    for heading, chain in (("replaced by:", found.replaced_by), ("replaces:", found.replaced)):
        yield from [heading] if chain else []
        for one in chain:
            span = f"from {one.valid_from[:10]}" + (f" to {one.valid_until[:10]}" if one.valid_until else "")
            head = f"  {short(one.id)}  {span}{', retracted' if one.retracted else ''}  "
            yield screen.line([(head + one_line(one.content), False)])


def _nearby(relation: str, other: NearbyFact | ChainFact, fact: Fact, screen: Screen) -> str:
    where = "" if other.project == fact.project else f"{one_line(other.project)}  "
    return screen.line([(f"  {relation} {short(other.id)}  {where}{one_line(other.content)}", False)])


def _personal(fact: WrittenFact) -> Iterator[str]:
    if fact.personal:
        yield f"  holds personal data: {'; '.join(fact.personal)}"


def similar_facts(similar_to: list[str], indent: str = "  ") -> Iterator[str]:
    """What stands near a fact, below its line."""
    if similar_to:
        yield f"{indent}similar to {', '.join(map(short, similar_to))}"


def _slot_of(fact: ChangedFact) -> Iterator[str]:
    yield from (f"  {told}" for told in slot_notes(fact, fact.slot_before, fact.slot_now, short))


def stored_batch(batch: "StoredFacts", screen: Screen) -> Iterator[str]:
    for fact in batch.facts:
        yield from stored(fact, screen)
    yield f"{batch.stored} stored, {batch.duplicates} already there"


def revised(fact: WrittenFact, screen: Screen) -> Iterator[str]:
    yield from changed(fact, screen)
    yield from _ended(fact, screen)
    yield from _personal(fact)


def changed(fact: ChangedFact, screen: Screen) -> Iterator[str]:
    yield line(fact, screen, "" if fact.retired_at is not None else f"revision {fact.revision}  ")
    yield from (f"  {one_line(note)}" for note in fact.notes)
    yield from _slot_of(fact)


def pin_result(fact: "PinResult", screen: Screen) -> Iterator[str]:
    done = ("pinned", "already pinned") if fact.pinned else ("unpinned", "not pinned")
    yield line(structs.replace(fact, pinned=False), screen, f"{done[not fact.changed]}  ")
    yield from (f"  {one_line(note)}" for note in fact.notes)


def fact_details(fact: "FactView", screen: Screen) -> Iterator[str]:
    """One fact in full."""
    yield line(fact, screen, content=[(f"revision {fact.revision}", False)])
    yield from block(fact.content, _QUOTED)
    yield from details(_details(fact))
    yield from format_anchors(fact.anchors)
    yield from _chain(fact, fact, screen)
    yield from later_lines(fact.later, screen)
    yield from _votes(fact, screen)
    if fact.revisions:
        yield "revisions:"
        yield from _revisions(fact.revisions, screen)
    yield from _changes(fact.changes)
    if fact.slot:
        yield f"values of {one_line(fact.key or '')}:"
        yield from _slot(fact.slot, screen)


def _votes(fact: "FactView", screen: Screen) -> Iterator[str]:
    """Where the fact stands by its votes, what is missing, and each vote with what it weighs."""
    if not fact.votes and fact.verdict == "none":
        return
    from cortex.cli.output import votes  # only `show` prints votes, and the other commands start faster without

    settled = " (resolved)" if fact.resolved else ""
    yield f"votes: score {fact.consensus_score:.2f}, verdict {fact.verdict}{settled}"
    if fact.resolution is not None:
        yield from votes.resolution_line(fact.resolution, screen)
    if fact.missing:
        yield f"still missing: {'; '.join(fact.missing)}"
    yield from votes.vote_lines(fact.votes, screen)


def page(found: "FactPage", screen: Screen) -> Iterator[str]:
    for fact in found.facts:
        yield from wrap_fact(fact, screen)
    if not found.facts:
        yield "no facts"
    if found.unchecked:
        yield f"note: the code of {counted(found.unchecked, 'fact')} could not be checked; `cortex list` marks them"
    if found.next is not None:
        yield f"more: --cursor {found.next}"


def history(found: "FactHistory", screen: Screen) -> Iterator[str]:
    yield from _revisions(found.revisions, screen)
    yield from _changes(found.changes)
    yield from _chain(found, found.revisions[-1], screen)
    if found.slot:
        yield "values of the slot:"
        yield from _slot(found.slot, screen)


def _changes(changes: "list[FactChange]") -> Iterator[str]:
    if any(change.api_key for change in changes):
        yield "changes:"
        for change in changes:
            what = change.kind if change.revision is None else f"r{change.revision}"
            api_key = "" if change.api_key is None else f", {change.api_key.describe()} ({short(change.api_key.id)})"
            yield f"  {what:<7}  {change.at[:19]}Z  {one_line(change.actor + api_key)}"


def search_results(result: "SearchResult", screen: Screen) -> Iterator[str]:
    """Hits, best first, with where the words were found."""
    for hit in result.hits:
        yield from _hit(hit, screen)
    if not result.hits:
        words = f" to {one_line(', '.join(result.terms))}" if result.terms else ""
        ignored = f" (left out: {one_line(', '.join(result.ignored))})" if result.ignored else ""
        yield f"nothing close{words}{ignored}"
    if result.period is not None:
        yield f"note: {one_line(result.period.describe())}"
    for note in result.notes:
        yield f"note: {one_line(note)}"
    if result.pending:
        yield f"note: {result.describe_pending()}"


def briefing(brief: "Briefing", screen: Screen) -> Iterator[str]:
    yield from block(brief.text, "")


def receipt(made: ForgetReceipt, screen: Screen) -> Iterator[str]:
    yield f"{made.state}  {short(made.id)}  revisions: {made.revisions}, ledger entry: {made.entry}"
    if made.residue:
        yield f"  samples of the text still found in the raw files: {made.residue}"
    yield f"  {one_line(made.note)}"


def projects(listed: "Projects", screen: Screen) -> Iterator[str]:
    for summary in listed.projects:
        mark = "* " if summary.name == listed.current else "  "
        yield mark + _project(summary, screen)
    if listed.current is not None and not any(summary.name == listed.current for summary in listed.projects):
        yield f"* {one_line(listed.current)}  facts: 0"


def project(summary: "ProjectSummary", screen: Screen) -> Iterator[str]:
    yield _project(summary, screen)


def _project(summary: "ProjectSummary", screen: Screen) -> str:
    changed_at = f"  changed {age(summary.changed_at, screen.now)} ago" if summary.changed_at else ""
    return f"{one_line(summary.name)}  facts: {summary.facts}{changed_at}"


def _details(fact: "FactView") -> list[tuple[str, str]]:
    validity = fact.valid_from + (f" to {fact.valid_until}" if fact.valid_until else "")
    return [
        ("id", fact.id),
        ("confidence", fact.confidence),
        *((name, str(value)) for name in NAMED_FIELDS if (value := getattr(fact, name)) is not None),
        *((("tags", ", ".join(fact.tags)),) if fact.tags else ()),
        *(
            (name, str(value))
            for name, value in (("meta", strip_links(strip_records(fact.meta))),)
            if value is not None
        ),
        ("valid from", validity),
        ("recorded", f"{fact.recorded_at} by {fact.actor}"),
        *((("retracted", fact.retired_at),) if fact.retired_at is not None else ()),
        *((("slot now", f"{short(fact.slot_now)}, not this"),) if fact.slot_now not in {None, fact.id} else ()),
        *((("CHANGED", "this is not what was recorded: `cortex ledger verify`"),) if not fact.unchanged else ()),
        ("ledger", f"{fact.entry.origin} entry {fact.entry.idx}"),
        ("digest", fact.entry.digest),
        *((("similar to", ", ".join(map(short, fact.similar_to))),) if fact.similar_to else ()),
        *((("contradicts", ", ".join(map(short, fact.contradicts))),) if fact.contradicts else ()),
    ]


def _revisions(revisions: list[Fact], screen: Screen) -> Iterator[str]:
    for fact in revisions:
        # All but the last were ended by the one after them; only the last one can have been retracted.
        current = structs.replace(fact, retired_at=None) if fact is not revisions[-1] else fact
        yield line(current, screen, f"  r{fact.revision}  ")


def _slot(slot: list[SlotValue], screen: Screen) -> Iterator[str]:
    for span in slot:
        times = f"  from {span.since}{f' to {span.until}' if span.until else ''}  "
        yield screen.line([(times, False), (one_line(span.content), False), (f"  ({short(span.id)})", False)])


def _hit(hit: "Hit", screen: Screen) -> Iterator[str]:
    marked = _marked(hit)
    # Where the snippet begins as the fact does, a second line would say the same again.
    same = one_line(hit.fact.content).startswith(one_line(hit.snippet.removesuffix("…")))
    first = line(hit.fact, screen, content=marked if same else [(_beginning(hit.fact.content), False)])
    yield from _with_objection(first, hit.fact, screen)
    if not same:
        yield screen.line([("    ", False), *marked])
    yield from later_lines(hit.later, screen, "    ")
    yield from similar_facts(hit.similar_to, "    ")
    for reason in hit.explain:
        yield f"    {one_line(reason.list)}: place {reason.rank}, score {reason.score:g}"
    for turn in hit.context:
        yield line(turn, screen, f"    {turn.seq}  " if turn.seq is not None else "    ")


def _beginning(content: str) -> str:
    """The first words of a text whose snippet says more."""
    flat = one_line(content[: 2 * _BEGINNING_CHARS])
    return flat if len(content) <= _BEGINNING_CHARS else f"{flat[:_BEGINNING_CHARS].rstrip()}…"


def _marked(hit: "Hit") -> Spans:
    spans: Spans = []
    done = 0
    for start, end in hit.highlights:
        spans += [(printable(hit.snippet[done:start]), False), (printable(hit.snippet[start:end]), True)]
        done = end
    return [*spans, (printable(hit.snippet[done:]), False)]
