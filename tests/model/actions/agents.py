"""Actions of agents: their hooks capture rules and sessions, and they read briefings and search results."""

import json
import re
from typing import Any

from tests.model.actions.registry import action, select_current
from tests.model.expected import Statement, find_markers, write_text
from tests.model.invariants import check_quotes, require_none
from tests.model.world import World

# The warning that a note was corrected in Cortex. It quotes the old text, so that the agent finds it in its file.
_OUTDATED_NOTE = re.compile(r"Your own note .*? is outdated\.")


def _write_private_aside(world: World) -> str:
    """Return a part of a prompt that no file may ever contain."""
    marker = world.expected.create_marker(is_private=True)
    world.expected.forgotten.add(marker)
    return f"<private>My locker is {marker}.</private>"


def write_turn(prompt: str, answer: str) -> list[dict[str, Any]]:
    edit = {"type": "tool_use", "name": "Edit", "input": {"file_path": "stock.py"}}
    return [
        {"type": "user", "message": {"content": prompt}},
        {"type": "assistant", "message": {"content": [edit]}},
        {"type": "assistant", "message": {"content": [{"type": "text", "text": answer}]}},
    ]


@action()
def capture_rule(world: World) -> None:
    (marker,) = world.expected.add("rule", is_private=True).state.markers
    prompt = f"From now on, label every crate with {marker}. {_write_private_aside(world)}"
    check_quotes(world, world.run_hook("UserPromptSubmit", prompt=prompt), "a prompt's facts")


@action(has_lesson=(False, True))
def end_session(world: World, *, has_lesson: bool) -> None:
    """End a session. Its episode and the lesson quoted there are private only if there is a server."""
    has_server = world.server is not None
    episode = world.expected.add("episode", is_private=has_server)
    (marker,) = episode.state.markers
    lines = write_turn(f"Rename the flag. {_write_private_aside(world)}", f"The flag is now called {marker}.")
    if has_lesson:
        lesson = world.expected.add("lesson", is_private=True)
        lesson.quoted_by = episode
        (marker,) = lesson.state.markers
        if not has_server:
            world.expected.private.remove(marker)
        lines += write_turn("Why does the build hang?", f"The root cause was a stale lock file in the {marker} cache.")
    save_session(world, lines)


def save_session(world: World, lines: list[dict[str, Any]]) -> None:
    transcript = world.name_file(".jsonl")
    transcript.write_text("".join(json.dumps(line) + "\n" for line in lines))
    world.run_hook("SessionEnd", transcript_path=str(transcript))
    world.are_episodes_private |= world.is_client


@action()
def record_episodes(world: World) -> None:
    """Record two similar episodes, from which Cortex derives a pattern that quotes them."""
    for _ in range(2):
        lesson = write_text(world.expected.add("episode", is_private=world.are_episodes_private).state.markers)
        world.memory.record_episode("Count the stock", outcome="success", lessons=[lesson], at=[])
    world.memory.draw_patterns()


@action(weight=2)
def start_session(world: World) -> None:
    briefing = world.run_hook("SessionStart", source="startup")
    check_quotes(world, _OUTDATED_NOTE.sub("", briefing), "the briefing")
    in_notes = {marker for each in world.expected.statements if each.origin == "memory" for marker in each.in_file}
    outdated = set(find_markers(" ".join(_OUTDATED_NOTE.findall(briefing))))
    require_none("REVIVED as an outdated note", outdated - (in_notes - world.expected.forgotten))
    for statement in world.expected.list_current():
        # The client reads its own rule files, so the briefing omits them.
        if statement.state.is_pinned and statement.origin in {"hand", "notes", "table", "diary", "team"}:
            assert statement.state.markers[0] in briefing, f"LOST in the briefing: {statement.state.markers}"


@action(select_current())
def search(world: World, statement: Statement) -> None:
    hits = world.memory.search(" ".join(sorted(statement.state.history)))
    if statement.origin == "episode":  # a saved session must contain half of the query's words
        hits = [*hits, *world.memory.search(" ".join(statement.state.markers))]
    assert statement.id in [hit.fact.id for hit in hits], f"LOST in a search: {statement.state.markers}"
    check_quotes(world, " ".join(hit.fact.content for hit in hits), "a search")
    check_quotes(world, world.memory.recall(write_text(statement.state.markers)).text, "a recall")
