"""The command `cortex hook` in a host's configuration, behind each event that the host is asked for."""

import re
import shlex
import subprocess
from collections.abc import Container, Iterator
from functools import partial
from pathlib import Path

from cortex.base import limits
from cortex.errors import Conflict
from cortex.integrations import json_edit
from cortex.integrations.clients import ClientProgram, Hooks
from cortex.integrations.hooks import events
from cortex.integrations.hooks.command import CODE, FOLLOW_MEMORY, NO_KEEP
from cortex.integrations.json_edit import Json, Step, elements_of, members_of
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.integrations.reversible_edit import FileEdit

EDIT_HOOK_SECONDS = 10

_HOOK = re.compile(r"\bcortex(?:\.exe)?[\"']? hook ")


def hooks_edit(host: ClientProgram, path: Path, launch: LaunchCommand) -> FileEdit:
    """The hooks in the file at `path`."""
    kept = host.hooks
    assert kept is not None, f"{host.name} has hooks"
    top = _top(kept, path)
    entries = {
        event: _entry(kept, _line(launch, host.name, event), seconds)
        for event, seconds in wanted_events(host, keep=launch.keep, code=launch.code).items()
    }

    def put(text: str) -> str:
        if kept.version is not None and json_edit.get_value(json_edit.parse(text), ("version",)) is None:
            text = json_edit.set_value(text, ("version",), kept.version)
        text = _without_others(text, top, entries)  # where sessions were kept until now
        for event, entry in entries.items():
            matcher = host.tool_matchers.get(event)
            text = _put(text, (*top, event), entry, matcher, grouped=kept.grouped)
        return text

    def take(text: str, before: str) -> str:
        after = text
        for event, found in _found(json_edit.get_value(json_edit.parse(text), top)).items():
            after = _take(after, before, (*top, event), found)
        if after == text:
            return text
        after = json_edit.remove_empty(after, before, top)
        # The version goes with the hooks, unless somebody has added some that need it.
        left, was = json_edit.get_value(json_edit.parse(after), top), members_of(json_edit.parse(before))
        ours = kept.version is not None and "version" not in was and (not left or left == json_edit.get_value(was, top))
        return json_edit.remove_value(after, ("version",)) if ours else after

    return FileEdit(path, put, take, partial(json_edit.parse, form=kept.form), marked=host.marked)


def wanted_events(host: ClientProgram, *, keep: bool, code: bool = False) -> dict[str, int]:
    """The events that a host is asked for, with their seconds; unless `keep`, only those at which something is told."""
    wanted = {
        event: seconds for event, seconds in host.events.items() if keep or events.is_for_recall(host.name, event)
    }
    return wanted | dict.fromkeys(host.tool_matchers, EDIT_HOOK_SECONDS) if code else wanted


def installed_commands(host: ClientProgram, path: Path, text: str) -> dict[str, str]:
    """The command of our hook behind each event that has one. Raises Invalid where the file is damaged."""
    kept = host.hooks
    assert kept is not None, f"{host.name} has hooks"
    found: dict[str, str] = {}
    for event, there in members_of(json_edit.get_value(json_edit.parse(text, kept.form), _top(kept, path))).items():
        for place in _ours(there):
            found[event] = str(members_of(json_edit.get_value(there, place))["command"])
    return found


def split_words(line: str) -> list[str]:
    """The words of a command line."""
    try:
        return shlex.split(line)
    except ValueError:  # a quote that nothing closes
        return [line]


def _top(kept: Hooks, path: Path) -> json_edit.Place:
    """Where the events stand in that file."""
    return () if kept.top is not None and path.match(kept.top) else ("hooks",)


def _entry(kept: Hooks, line: str, seconds: int) -> dict[str, Json]:
    entry: dict[str, Json] = {"type": "command"} if kept.typed else {}
    return entry | {"command": line, "timeout": seconds * kept.per_second}


def _put(text: str, place: json_edit.Place, entry: dict[str, Json], matcher: str | None, *, grouped: bool) -> str:
    """The text with our hook behind one event: where it stood before, or after those of others."""
    there = json_edit.get_value(json_edit.parse(text), place)
    found = next(_ours(there), None)
    tools: dict[str, Json] = {"matcher": matcher} if matcher else {}
    entry = entry if grouped else entry | tools
    if found is None:
        return json_edit.set_value(
            text, (*place, len(elements_of(there))), {**tools, "hooks": [entry]} if grouped else entry
        )
    return text if json_edit.get_value(there, found) == entry else json_edit.set_value(text, (*place, *found), entry)


def _without_others(text: str, top: json_edit.Place, wanted: Container[str]) -> str:
    """The text without our hooks behind events that are not wanted."""
    for event, found in _found(json_edit.get_value(json_edit.parse(text), top)).items():
        if event not in wanted:
            text = _take(text, "", (*top, event), found)
    return text


def _take(text: str, before: str, place: json_edit.Place, found: list[json_edit.Place]) -> str:
    """The text without our hooks behind one event, which were `found` there, and without what they leave empty."""
    for ours in reversed(found):
        text = json_edit.remove_value(text, (*place, *ours))
        group = (*place, *ours[:2])
        if len(ours) > 1 and json_edit.get_value(json_edit.parse(text), group) == []:
            text = json_edit.remove_value(text, group[:-1])
    return json_edit.remove_empty(text, before, place)


def _found(events: Json) -> dict[str, list[json_edit.Place]]:
    """Where our hooks stand behind each event that has some. Raises Conflict for more than anybody needs."""
    found = {event: places for event, there in members_of(events).items() if (places := list(_ours(there)))}
    if sum(map(len, found.values())) > limits.HOST_PLACES_MAX:
        raise Conflict(f"it runs Cortex in more than {limits.HOST_PLACES_MAX} hooks", "take them out by hand")
    return found


def _ours(elements: Json) -> Iterator[json_edit.Place]:
    """Where among the hooks of an event, in groups or not, those are that run `cortex hook`."""
    for index, element in enumerate(elements_of(elements)):
        inner = elements_of(members_of(element).get("hooks"))
        places: list[tuple[Step, ...]] = [(index, "hooks", at) for at in range(len(inner))] or [(index,)]
        for place in places:
            if _HOOK.search(str(members_of(json_edit.get_value(elements, place)).get("command"))):
                yield place


def _line(launch: LaunchCommand, host: str, event: str) -> str:
    """A command line as shells read it. Those of Windows take slashes in a path, and Git Bash takes nothing else."""
    options = [word for name, value in launch.given.items() for word in (f"--{name}", value)]
    words = [*launch.words, "hook", host, event, *options, *([] if launch.keep else [NO_KEEP])]
    words += [CODE] if launch.code else []
    words += [FOLLOW_MEMORY] if launch.follow_memory and launch.keep else []
    if "\\" in launch.words[0]:
        return subprocess.list2cmdline([word.replace("\\", "/") for word in words])
    return shlex.join(words)
