"""The `cortex hook` entries in a client's configuration, one for each event."""

import json
import re
import shlex
import sys
from collections.abc import Container, Iterator
from functools import partial
from pathlib import Path

from cortex.base import limits
from cortex.errors import Conflict
from cortex.hooks import events
from cortex.integrations import json_edit, rules_text
from cortex.integrations.clients import ClientProgram, Form, Hooks
from cortex.integrations.hook_options import CODE, FOLLOW_MEMORY, KEEP_CONVERSATIONS, NO_KEEP
from cortex.integrations.json_edit import Json, Step, get_elements, get_members
from cortex.integrations.mcp_entry import LaunchCommand
from cortex.integrations.reversible_edit import FileEdit

EDIT_HOOK_SECONDS = 10

_GUARD = " || exit 0"
# Windows PowerShell has no `||`, and cmd has no `;`. PowerShell and Git Bash ignore the comment. cmd passes the words
# before `||` to the hook, which ignores them.
_WINDOWS_GUARD = " ; exit 0 # || exit 0"
# Two other clients run Claude Code's hook before a command. Copilot CLI blocks unless it exits with 0, and Cursor
# blocks if it does.
_COPILOT_GUARD = ' || test -n "$COPILOT_CLI"'
# The same for Git Bash and PowerShell, as a sum with one term for each. In PowerShell, `${?-}` is an unset variable.
# In Bash, `$BASHPID` makes the second term zero. cmd passes these words to the hook, which ignores them.
_WINDOWS_COPILOT_GUARD = " ; exit $((1*!!${?-}*!${#COPILOT_CLI} + 1*!$?*!(${env:COPILOT_CLI}+$BASHPID)))"

_LISTED_COMMAND = ("action", "command")
_HOOK = re.compile(r"\bcortex(?:\.exe)?[\"']? hook ")
_SCRIPT = Path(__file__).with_name("opencode_plugin.js")
_SCRIPT_COMMANDS = re.compile(r"^const COMMANDS = (\{.*?^\})", re.MULTILINE | re.DOTALL)
_PLAIN_WORD = re.compile(r"[\w.:/-]+")
_PLAIN_FOLDERS = re.compile(r"(?:[\w.:-]*/)*")
# Bash or PowerShell interprets these even inside double quotes.
_EXPANDED = re.compile('[$`"“”„]')


def build_hooks_edit(host: ClientProgram, path: Path, launch: LaunchCommand) -> FileEdit:
    hooks = host.hooks
    assert hooks is not None, f"{host.name} supports hooks"
    if hooks.is_script:
        return _build_script_edit(host, path, launch)
    if hooks.listed:
        return _build_list_edit(host, hooks, path, launch)
    top = _locate_events(hooks, path)
    entries = {
        event: _build_entry(hooks, _format_command(launch, host, event), seconds)
        for event, seconds in list_wanted_events(host, keep=launch.keep, code=launch.code).items()
    }

    def put(text: str) -> str:
        if hooks.version is not None and json_edit.get_value(json_edit.parse(text), ("version",)) is None:
            text = json_edit.set_value(text, ("version",), hooks.version)
        text = _remove_unwanted_hooks(text, top, entries)  # for example, --no-keep drops the save hooks
        for event, entry in entries.items():
            matcher = host.tool_matchers.get(event)
            text = _put_hook(text, (*top, event), entry, matcher, grouped=hooks.grouped)
        return text

    def take(text: str, before: str) -> str:
        after = text
        for event, places in _find_own_hooks(json_edit.get_value(json_edit.parse(text), top)).items():
            after = _remove_hooks(after, before, (*top, event), places)
        if after == text:
            return text
        after = json_edit.remove_empty(after, before, top)
        # Remove `version` with the hooks, unless the user has added hooks that need it.
        remaining = json_edit.get_value(json_edit.parse(after), top)
        original = get_members(json_edit.parse(before))
        owns_version = (
            hooks.version is not None
            and "version" not in original
            and (not remaining or remaining == json_edit.get_value(original, top))
        )
        return json_edit.remove_value(after, ("version",)) if owns_version else after

    return FileEdit(path, put, take, partial(json_edit.parse, form=hooks.form), marked=host.marked)


def _build_script_edit(host: ClientProgram, path: Path, launch: LaunchCommand) -> FileEdit:
    """Return the edit for a plugin that runs the hooks. It starts them without a shell."""
    rows = ",\n".join(f'  "{event}": {json.dumps(_list_words(launch, host, event))}' for event in host.events)
    script = f"const COMMANDS = {{\n{rows}\n}};\n\n{_SCRIPT.read_text(encoding='utf-8')}"
    return rules_text.build_own_file_edit(path, script, comment="// ")


def _read_script_commands(text: str) -> dict[str, str]:
    match = _SCRIPT_COMMANDS.search(text)
    if match is None or not rules_text.has_section(text):
        return {}
    commands = get_members(json_edit.parse(match[1]))
    return {event: line for event, words in commands.items() if (line := shlex.join(map(str, get_elements(words))))}


def _build_list_edit(host: ClientProgram, hooks: Hooks, path: Path, launch: LaunchCommand) -> FileEdit:
    """Return the edit for a file whose hooks are all in one list."""
    entries: list[Json] = [
        {
            "name": f"Cortex {event}",
            "trigger": event,
            "action": {"type": "command", "command": _format_command(launch, host, event)},
            "timeout": seconds,
        }
        for event, seconds in list_wanted_events(host, keep=launch.keep, code=launch.code).items()
    ]

    def put(text: str) -> str:
        if [*_find_listed_hooks(text).values()] == entries:
            return text
        text = _remove_listed_hooks(text)
        document = get_members(json_edit.parse(text))
        if "version" not in document:
            text = json_edit.set_value(text, ("version",), hooks.version)
        for index, entry in enumerate(entries, len(get_elements(document.get("hooks")))):
            text = json_edit.set_value(text, ("hooks", index), entry)
        return text

    def take(text: str, before: str) -> str:
        if not _find_listed_hooks(text):
            return text
        text = json_edit.remove_empty(_remove_listed_hooks(text), before, ("hooks",))
        remaining = get_members(json_edit.parse(text))
        original = get_members(json_edit.parse(before))
        owns_version = "version" not in original and remaining.get("hooks") == original.get("hooks")
        return json_edit.remove_value(text, ("version",)) if owns_version else text

    return FileEdit(path, put, take, partial(json_edit.parse, form=hooks.form), marked=host.marked)


def _remove_listed_hooks(text: str) -> str:
    for index in reversed(_find_listed_hooks(text)):
        text = json_edit.remove_value(text, ("hooks", index))
    return text


def _find_listed_hooks(text: str, form: Form = "commas") -> dict[int, Json]:
    """Return Cortex's hooks in a list of hooks, by position. Raises Conflict if there are implausibly many."""
    elements = enumerate(get_elements(json_edit.get_value(json_edit.parse(text, form), ("hooks",))))
    own = {index: hook for index, hook in elements if _HOOK.search(str(json_edit.get_value(hook, _LISTED_COMMAND)))}
    _check_count(len(own))
    return own


def _check_count(count: int) -> None:
    if count > limits.HOST_PLACES_MAX:
        raise Conflict(f"the file has more than {limits.HOST_PLACES_MAX} Cortex hooks", "remove them by hand")


def list_wanted_events(host: ClientProgram, *, keep: bool, code: bool = False) -> dict[str, int]:
    """Return the events to install and their timeouts in seconds. Without `keep`, return only the recall events."""
    wanted = {
        event: seconds for event, seconds in host.events.items() if keep or events.is_for_recall(host.name, event)
    }
    return wanted | dict.fromkeys(host.tool_matchers, EDIT_HOOK_SECONDS) if code else wanted


def read_installed_commands(host: ClientProgram, path: Path, text: str) -> dict[str, str]:
    """Return the command of Cortex's hook for each event that has one. Raises Invalid if the file is damaged."""
    hooks = host.hooks
    assert hooks is not None, f"{host.name} supports hooks"
    if hooks.is_script:
        return _read_script_commands(text)
    if hooks.listed:
        own = _find_listed_hooks(text, hooks.form).values()
        return {str(get_members(hook).get("trigger")): str(json_edit.get_value(hook, _LISTED_COMMAND)) for hook in own}
    commands: dict[str, str] = {}
    for event, entries in get_members(
        json_edit.get_value(json_edit.parse(text, hooks.form), _locate_events(hooks, path))
    ).items():
        for place in _find_own_places(entries):
            commands[event] = str(get_members(json_edit.get_value(entries, place))["command"])
    return commands


def split_words(line: str) -> list[str]:
    """Return the program and the arguments of a hook's command."""
    for guard in (_WINDOWS_GUARD, _WINDOWS_COPILOT_GUARD, _COPILOT_GUARD, _GUARD):
        line = line.removesuffix(guard)
    try:
        return shlex.split(line)
    except ValueError:  # an unclosed quote
        return [line]


def _locate_events(hooks: Hooks, path: Path) -> json_edit.Place:
    return () if hooks.top is not None and path.match(hooks.top) else ("hooks",)


def _build_entry(hooks: Hooks, line: str, seconds: int) -> dict[str, Json]:
    entry: dict[str, Json] = {"type": "command"} if hooks.typed else {}
    return entry | {"command": line, "timeout": seconds * hooks.per_second}


def _put_hook(text: str, place: json_edit.Place, entry: dict[str, Json], matcher: str | None, *, grouped: bool) -> str:
    entries = json_edit.get_value(json_edit.parse(text), place)
    own_place = next(_find_own_places(entries), None)
    tools: dict[str, Json] = {"matcher": matcher} if matcher else {}
    entry = entry if grouped else entry | tools
    if own_place is None:
        return json_edit.set_value(
            text, (*place, len(get_elements(entries))), {**tools, "hooks": [entry]} if grouped else entry
        )
    return (
        text
        if json_edit.get_value(entries, own_place) == entry
        else json_edit.set_value(text, (*place, *own_place), entry)
    )


def _remove_unwanted_hooks(text: str, top: json_edit.Place, wanted: Container[str]) -> str:
    for event, places in _find_own_hooks(json_edit.get_value(json_edit.parse(text), top)).items():
        if event not in wanted:
            text = _remove_hooks(text, "", (*top, event), places)
    return text


def _remove_hooks(text: str, before: str, place: json_edit.Place, own_places: list[json_edit.Place]) -> str:
    for own_place in reversed(own_places):
        text = json_edit.remove_value(text, (*place, *own_place))
        group = (*place, *own_place[:2])
        if len(own_place) > 1 and json_edit.get_value(json_edit.parse(text), group) == []:
            text = json_edit.remove_value(text, group[:-1])
    return json_edit.remove_empty(text, before, place)


def _find_own_hooks(events: Json) -> dict[str, list[json_edit.Place]]:
    """Return the positions of Cortex's hooks, by event. Raises Conflict if there are implausibly many."""
    by_event = {
        event: places for event, entries in get_members(events).items() if (places := list(_find_own_places(entries)))
    }
    _check_count(sum(map(len, by_event.values())))
    return by_event


def _find_own_places(elements: Json) -> Iterator[json_edit.Place]:
    """Yield the positions of the hooks that run `cortex hook` among an event's hooks, grouped or not."""
    for index, element in enumerate(get_elements(elements)):
        inner = get_elements(get_members(element).get("hooks"))
        places: list[tuple[Step, ...]] = [(index, "hooks", at) for at in range(len(inner))] or [(index,)]
        for place in places:
            if _HOOK.search(str(get_members(json_edit.get_value(elements, place)).get("command"))):
                yield place


def _list_words(launch: LaunchCommand, host: ClientProgram, event: str) -> list[str]:
    options = [word for name, value in launch.given.items() for word in (f"--{name}", value)]
    words = [*launch.words, "hook", host.name, event, *options, *([] if launch.keep else [NO_KEEP])]
    words += [CODE] if launch.code else []
    words += [FOLLOW_MEMORY] if launch.follow_memory and launch.keep else []
    words += [KEEP_CONVERSATIONS] if launch.keep_conversations and launch.keep else []
    return words


def _format_command(launch: LaunchCommand, host: ClientProgram, event: str) -> str:
    """Return a hook's shell command. Windows shells accept forward slashes in paths, and Git Bash requires them."""
    words = _list_words(launch, host, event)
    is_windows = "\\" in launch.words[0]
    guard = _choose_guard(host, event, is_windows=is_windows)
    if is_windows:
        return " ".join(_quote_for_windows(word.replace("\\", "/")) for word in words) + guard
    return shlex.join(words) + guard


def _choose_guard(host: ClientProgram, event: str, *, is_windows: bool) -> str:
    """Return the end of a hook's command, which keeps the client working if Cortex cannot start."""
    if host.hooks is not None and host.hooks.failure_blocks:
        return _WINDOWS_GUARD if is_windows else _GUARD
    if host.name == "claude-code" and events.get_action(event) == "shell":
        return _WINDOWS_COPILOT_GUARD if is_windows else _COPILOT_GUARD
    return ""


def lacks_guard(host: ClientProgram, event: str, line: str) -> bool:
    """Check whether an installed hook would block a client if Cortex could not start."""
    return not line.endswith(_choose_guard(host, event, is_windows=sys.platform == "win32"))


def _quote_for_windows(word: str) -> str:
    """Quote a word so that PowerShell, Git Bash and cmd all read it alike, as in `C:/"Program Files/python.exe"`.

    A client's shell depends on what is installed, and some clients run each other's hooks. PowerShell takes a command
    that begins with a quote for a string, and the other shells reject its remedy `&`. So the path's
    first folders stay outside the quotes.
    """
    if _PLAIN_WORD.fullmatch(word):
        return word
    rest = _PLAIN_FOLDERS.sub("", word, count=1)
    return word.removesuffix(rest) + (shlex.quote(rest) if _EXPANDED.search(rest) else f'"{rest}"')
