"""The sessions that changed a file or symbol, with the task, reason and commit of the turn that wrote it."""

import bisect
import posixpath
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice

import msgspec
from msgspec import structs

from cortex.base import times
from cortex.base.anchors import SessionChange, is_within
from cortex.base.quoting import abridge
from cortex.errors import Invalid
from cortex.memory.anchors.stored import choose_literal
from cortex.memory.gate.sources import FactSource, keep_vouched
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.prompts import terms
from cortex.memory.search.near_duplicates import measure_likeness
from cortex.sessions.episodes import model, queries
from cortex.sessions.episodes.evidence import list_stems
from cortex.sessions.episodes.model import Episode
from cortex.sessions.kept import episode_prompts, kept_sessions, session_turns
from cortex.sessions.kept.session_turns import SavedTurn, TurnChanges

# A briefing looks up this many names of a query, and compares this many changes to see if a name is ambiguous.
NAMED_PLACES_MAX = 4
COMPARED_CHANGES_MAX = 10
# A session is dated by its last turn, but its change may be older than those of up to this many earlier sessions.
OVERLAPPING_SESSIONS_MAX = 10
# A stated problem or cause is cut to this length, which leaves room in the line for the outcome.
CAUSE_CHARS = 180


def read_candidates(source: FactSource, view: TimeView, place: str, private: FactSource) -> Iterator[Fact]:
    """Yield the episodes that may have changed `place`, latest first, with the prompts that `private` keeps."""
    literal = choose_literal(place.partition(":")[0] or place)
    facts = queries.read_facts(source.tx, model.EPISODE, source.filters, view, touching=literal)
    return (episode_prompts.join_prompts(private, view, fact) for fact in facts) if place else facts


def find_changes(candidates: Iterable[Fact], place: str) -> Iterator[Episode]:
    """Yield the episodes that changed a folder, file or symbol, each with its `change`. The latest change is first."""
    waiting: list[Episode] = []
    for fact in candidates:
        while waiting and (waiting[-1].changed_at >= fact.valid_from or len(waiting) > OVERLAPPING_SESSIONS_MAX):
            yield waiting.pop()
        episode = model.read_titled_episode(fact)
        if change := _describe_change(fact, episode, place):
            bisect.insort_left(waiting, structs.replace(episode, change=change), key=lambda one: one.changed_at)
    yield from reversed(waiting)


def find_named_changes(
    sources: Sequence[FactSource], view: TimeView, places: Sequence[str], subfolder: str
) -> list[SessionChange]:
    """Return the vouched changes of the files and symbols that a query names. Skip a name that fits several files."""
    named = []
    for place in places[:NAMED_PLACES_MAX]:
        changes = [
            episode.change
            for source in keep_vouched(sources)
            for episode in islice(
                find_changes(read_candidates(source, view, place, sources[-1]), place), COMPARED_CHANGES_MAX
            )
            if episode.change
        ]
        paths = {change.path for change in changes}
        typed = place.partition(":")[0]
        exact = [path for path in (posixpath.join(subfolder, typed), typed) if path in paths]
        if exact:
            named += [change for change in changes if change.path == exact[0]]
        elif len(paths) == 1:
            named += changes
    return named


def _describe_change(fact: Fact, episode: Episode, place: str) -> SessionChange | None:
    written = read_turn_changes(fact)
    files = [path for turn in written for path in turn.files]
    # The plain paths in `units` repeat those, but start at the session's folder.
    files += [unit.partition(":")[0] for unit in episode.units if ":" in unit or not written]
    address = _match_address(list(dict.fromkeys(files)), episode.units, place)
    if address is None:
        return None
    path, _, name = address.partition(":")
    change = SessionChange(
        id=fact.id,
        project=fact.project,
        actor=fact.actor,
        path=path,
        name=name,
        file_only=":" in place and not name,
        at=fact.valid_from,
        task=episode.task,
        reason=" ".join(episode.lessons),
        outcome=episode.outcome,
        caveats=episode.caveats,
    )
    if not kept_sessions.is_saved_session(fact.type, fact.key):
        return change
    return _add_turn(change, fact, [turn for turn in written if path in turn.files])


def _match_address(files: Sequence[str], units: Sequence[str], place: str) -> str | None:
    """Return the file or symbol that `place` names. Return the file if none of its symbols is recorded."""
    wanted_path, _, wanted_name = place.partition(":")
    for path in files:
        if not is_within(path, wanted_path):
            continue
        symbols = [unit for unit in units if unit.startswith(f"{path}:")]
        if not (wanted_name and symbols):
            return path
        if matching := [unit for unit in symbols if is_within(unit, f":{wanted_name}")]:
            return matching[0]
    return next((unit for unit in units if ":" in unit and is_within(unit, place)), None)


def read_turn_changes(fact: Fact) -> list[TurnChanges]:
    with suppress(msgspec.ValidationError):  # callers can put any value in `meta`
        return msgspec.convert((fact.meta or {}).get(session_turns.CHANGES_KEY, []), list[TurnChanges])
    return []


def _add_turn(change: SessionChange, fact: Fact, written: Sequence[TurnChanges]) -> SessionChange:
    """Fill in the task, reason, commit and time from the turn that best explains a saved session's change."""
    turns = session_turns.split_turns(fact.content, (fact.meta or {}).get(session_turns.PROMPTS_KEY))
    commits = model.read_commits(fact.content)
    if not written:
        # Earlier releases did not record which turn wrote a file, so a commit is certain only if it is the only one.
        commit = next(iter(commits)) if len(commits) == 1 else ""
        written = [TurnChanges([], number, commit) for number in range(max(1, len(turns)))]
    answered = {one.turn: one for one in written if one.turn is not None and 0 <= one.turn < len(turns)}
    word = change.name.rpartition(".")[2] or posixpath.basename(change.path)
    # Later turns mostly correct the first one, so take the first, unless only another names the file or symbol.
    number = min(answered, key=lambda number: word not in turns[number].answer, default=None)
    chosen = written[0]
    if number is not None:
        chosen = answered[number]
        change = _add_reason(change, fact.content, turns, turns[number])
    with suppress(Invalid):
        change = structs.replace(change, at=min(change.at, times.to_stored(chosen.at or change.at)))
    return structs.replace(change, commit=chosen.commit, commit_subject=commits.get(chosen.commit, ""))


def _add_reason(change: SessionChange, content: str, turns: Sequence[SavedTurn], turn: SavedTurn) -> SessionChange:
    task = turn.prompt if terms.extract_request(turn.prompt) else change.task
    # A problem is the prompt that stated the task, so its beginning would be shown twice.
    cause = _find_cause(content, turns, turn)
    if task.endswith("…") and cause.startswith(task[:-1]):
        cause = f"…{cause[len(task) - 1 :]}"
    cause = cause.removeprefix(task).lstrip(". ")
    return structs.replace(change, task=task, reason=f"{abridge(cause, CAUSE_CHARS)} {turn.answer}".lstrip())


def _find_cause(content: str, turns: Sequence[SavedTurn], turn: SavedTurn) -> str:
    """Return a turn's first cause, problem or plan, if any. Each belongs to the turn whose words are most alike."""
    labels = (kept_sessions.CAUSE, kept_sessions.PROBLEM, kept_sessions.PLAN)
    stems = [list_stems(f"{one.prompt} {one.answer}") for one in turns]
    for text in (text for label in labels for text in kept_sessions.read_quotes(content, label)):
        own = list_stems(text)
        scores = [measure_likeness(own, other) for other in stems]
        if turns[scores.index(max(scores))] is turn:
            return text
    return ""
