"""`cortex list --changes` and `--count-by`. They read ordinary pages, so they work with every database and server."""

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice, takewhile

from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.load_settings import load
from cortex.cli.output.facts import format_fact_line, summarize_fact
from cortex.cli.run import call_operation, is_new_memory, print_result
from cortex.errors import TooLarge, Unavailable
from cortex.memory.model import Fact
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.versions.replacements import read_link

SUMMARY_PAGES_MAX = 200
_LABELS: dict[str, Callable[[Fact], list[str]]] = {
    "tag": lambda fact: fact.tags,
    "type": lambda fact: [fact.type],
    "source": lambda fact: [fact.source.partition("#")[0]] if fact.source else [],
    "project": lambda fact: [fact.project],
}


class LabelCounts(Struct, frozen=True):
    """The number of facts with each label, most frequent first."""

    counts: dict[str, int]


class LatestChange(Struct, frozen=True):
    """The last change to a fact."""

    at: str
    kind: str
    fact: Fact


class LatestChanges(Struct, frozen=True):
    """Changes, newest first. `more` is true if the limit left some out."""

    changes: list[LatestChange]
    more: bool


def print_counts(request: ListFacts, label: str, limit: int | None, options: Globals) -> int:
    counter = Counter(name for fact in _iter_facts(request, options) for name in _LABELS[label](fact))
    counts = dict(counter.most_common(limit))
    if options.json:
        return print_result(LabelCounts(counts), as_json=True)
    terminal.say((f"{count:>5}  {terminal.one_line(name)}" for name, count in counts.items()), paged=options.paged)
    if not counts:
        terminal.note([f"no facts with a {label}"])
    return exit_codes.DONE


def print_changes(request: ListFacts, options: Globals) -> int:
    """Print each fact's last change. `since` and `until` apply to the time of the change, not to the fact's date."""
    since = request.since or ""
    until = request.until or times.LAST
    undated = structs.replace(request, since=None, until=None, every=True)
    # Retracted facts are not listed in the order of their retraction, so all of them are read.
    facts = list(_iter_facts(structs.replace(undated, retracted=True), options))
    if not request.retracted:
        recent = takewhile(lambda fact: fact.recorded_at >= since, _iter_facts(undated, options))
        facts += islice((fact for fact in recent if fact.recorded_at <= until), request.limit + 1)
    changes = [change for change in map(_describe_change, facts) if since <= change.at <= until]
    changes.sort(key=lambda change: change.at, reverse=True)
    result = LatestChanges(changes[: request.limit], more=len(changes) > request.limit)
    if options.json:
        return print_result(result, as_json=True)
    terminal.say(_format_changes(result, with_project=request.all_projects), paged=options.paged)
    return exit_codes.DONE


def _format_changes(result: LatestChanges, *, with_project: bool) -> Iterator[str]:
    screen = terminal.detect_screen()
    for change in result.changes:
        if screen.width is None:
            yield format_fact_line(change.fact, screen, f"{change.at}  {change.kind}  ")
        else:
            prefix = f"{times.format_local(change.at, '%Y-%m-%d %H:%M')}  {change.kind:<9}  "
            head, text = summarize_fact(change.fact, with_project=with_project)
            caveats = "".join(f"({terminal.one_line(caveat)}) " for caveat in change.fact.caveats)
            yield screen.line([(prefix + head + caveats + text, False)])
    if not result.changes:
        yield "no changes"
    if result.more:
        yield "more: raise --limit, or pass --until TIME"


def _describe_change(fact: Fact) -> LatestChange:
    if fact.retired_at is not None:
        return LatestChange(fact.retired_at, "retracted", fact)
    if read_link(fact) is not None:
        return LatestChange(fact.recorded_at, "replaced", fact)
    if fact.revision > 1 and fact.valid_until is not None and fact.valid_until <= fact.recorded_at:
        return LatestChange(fact.recorded_at, "ended", fact)
    return LatestChange(fact.recorded_at, "stored" if fact.revision == 1 else "revised", fact)


def _iter_facts(request: ListFacts, options: Globals) -> Iterator[Fact]:
    loaded = load(options)
    if loaded.origins["db"] == "default" and is_new_memory(loaded.settings):
        return
    cursor = None
    for _ in range(SUMMARY_PAGES_MAX):
        page = call_operation(loaded.settings, structs.replace(request, cursor=cursor, limit=limits.PAGE_MAX))
        terminal.note(f"note: {terminal.one_line(note)}" for note in page.notes)
        if page.incomplete:
            raise Unavailable("some facts could not be checked", "`cortex list --stale` shows the others")
        yield from page.facts
        if (cursor := page.next) is None:
            return
    raise TooLarge(f"cannot summarize more than {SUMMARY_PAGES_MAX} pages of facts", "add a filter, such as --type")
