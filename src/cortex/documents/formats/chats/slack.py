"""Slack's export, which has a folder for each channel and in it a list of messages for each day."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from datetime import UTC
from functools import cache
from pathlib import Path
from typing import Any

from msgspec import structs

from cortex.documents.formats import decoding, files
from cortex.documents.formats.chats import turns
from cortex.documents.formats.chats.turns import ChatThread, ChatTurn
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Item, Notice, ReadOptions, Skip, SkippedEntry
from cortex.documents.formats.json_fields import get_object, join_text, list_objects
from cortex.documents.formats.records import json_records, record_items
from cortex.documents.formats.records.json_records import Record
from cortex.errors import Invalid

# A day's messages are held in memory, to sort them into threads.
IMPORT_SLACK_DAY_BYTES_MAX = 64 << 20

# The key of the object that `SlackNames` appends to a copy of a day's file.
_NAMES_KEY = "cortex.slack"
_USER_LISTS = ("users.json", "org_users.json")
_PUBLIC_LISTS = ("channels.json",)
_CHANNEL_LISTS = (*_PUBLIC_LISTS, "groups.json", "mpims.json", "dms.json")
_ID = re.compile(r"\b[UWCG][A-Z0-9]{2,20}\b")
_MARKUP = re.compile(r"<([^<>|\n]++)(?:\|([^<>]*+))?>")
_SKIPPED_SUBTYPES = {
    **dict.fromkeys(("channel_join", "channel_leave", "group_join", "group_leave"), "someone joined or left"),
    **dict.fromkeys(("message_deleted", "tombstone"), "the message was deleted"),
    "message_changed": "the log of an edit",
}


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Yield an episode for each message. A day is a thread, and so are its replies to one message."""
    files.check_size(path, IMPORT_SLACK_DAY_BYTES_MAX)
    records: list[Record] = []
    export: dict[str, Any] = {}
    for record in json_records.read(path, options.encoding, ("messages",)):
        if isinstance(record, Skip):
            yield record
        elif _NAMES_KEY in record.value:
            export = get_object(record.value, _NAMES_KEY)
        else:
            records.append(record)
    reader = _MessageReader(records, get_object(export, "names"))
    # Earlier versions read each message as a row.
    rows = record_items.read_as_before(records, name)
    threads: dict[str, list[ChatTurn | Entry]] = defaultdict(list)
    for record in records:
        is_reply = record.value.get("thread_ts") is not None
        suffix = f"/{record.value['thread_ts']}" if is_reply else ""
        threads[suffix] += reader.read(record, rows.get(record.where))
    dates = DateReader(options, zone=UTC)
    for suffix, messages in threads.items():
        thread = ChatThread(f"{export.get('thread', name)}{suffix}", name, export.get("title"))
        for entry in turns.number_turns(messages, thread, dates):
            yield structs.replace(entry, previous=rows.get(entry.where)) if isinstance(entry, Item) else entry
    yield from dates.list_notices()
    if reader.has_unknown_ids:
        yield Notice("some people or channels keep their ids, because the export's lists are missing or lack them")


class SlackNames:
    """The people and channels of the exports in one import."""

    def __init__(self) -> None:
        self._read_names = cache(_read_names)

    def is_private(self, path: Path) -> bool:
        """Check whether a day's file is private. It is, unless its export lists the channel as public."""
        channels = self._read_names(path.parent.parent, _PUBLIC_LISTS)
        return path.parent.name not in {*channels, *channels.values()}

    def add_to(self, path: Path, options: ReadOptions) -> str | None:
        """Return a day's file with the names that it needs, or None if it is not in a channel of an export."""
        root = path.parent.parent
        channels = self._read_names(root, _CHANNEL_LISTS)
        # The folder of a direct message is named by its id.
        channel = next((key for key, name in channels.items() if path.parent.name in {key, name}), None)
        if channel is None:
            return None
        text = files.read_text(path, IMPORT_SLACK_DAY_BYTES_MAX, decoding.find_encoding(path, options.encoding).codec)
        if not text.rstrip().endswith("]"):
            return None  # the reader reports that it is cut off
        people = self._read_names(root, _USER_LISTS)
        export = {
            "thread": f"slack:{channel}/{path.stem}",
            "title": channels[channel] and f"#{channels[channel]}",
            "names": {key: name for key in _ID.findall(text) if (name := people.get(key) or channels.get(key))},
        }
        return f"{text}\n{json.dumps({_NAMES_KEY: export})}\n"


def _read_names(root: Path, lists: tuple[str, ...]) -> dict[str, str]:
    names = {}
    for path in (root / name for name in lists):
        if path.is_symlink() or not path.is_file():
            continue
        for record in json_records.read(path, None):
            if isinstance(record, Skip):
                raise Invalid(f"the export's {path.name} is damaged in {record.where}", "export it again")
            names[str(record.value.get("id"))] = _choose_name(get_object(record.value, "profile"), record.value)
    return names


def _choose_name(*profiles: dict[str, Any]) -> str:
    names = (profile.get(key) for key in ("real_name", "display_name", "username", "name") for profile in profiles)
    return next((" ".join(name.split()) for name in names if isinstance(name, str) and name.strip()), "")


class _MessageReader:
    """Converts messages to turns, with names in place of ids."""

    def __init__(self, records: list[Record], names: dict[str, Any]) -> None:
        self._names: dict[str, Any] = {"USLACKBOT": "Slackbot"}
        for record in records:
            if name := _choose_name(get_object(record.value, "user_profile")):
                self._names[str(record.value.get("user"))] = name
        self._names |= names
        self.has_unknown_ids = False

    def read(self, record: Record, row: Item | None) -> Iterator[ChatTurn | Entry]:
        message = record.value
        if reason := _SKIPPED_SUBTYPES.get(str(message.get("subtype"))):
            yield SkippedEntry(record.where, reason, loss=False, end=True, texts=(row.content,) if row else ())
            return
        if "ts" not in message:
            yield Skip(record.where, "not a Slack message: it has no `ts`")
            return
        text = self._convert_markup(join_text(message.get("text")) or _read_app_text(message))
        yield ChatTurn(record.where, self._name_speaker(message), text, message["ts"])
        if message.get("files") or message.get("file") or (message.get("text") and message.get("attachments")):
            yield Skip(record.where, turns.ATTACHMENT, loss=False)

    def _name_speaker(self, message: dict[str, Any]) -> str:
        user = message.get("user") or get_object(message, "comment").get("user") or message.get("bot_id")
        app = _choose_name({"username": message.get("username")}, get_object(message, "bot_profile"))
        return self._look_up(str(user or "unknown"), self._convert_markup(app).removeprefix("@"))

    def _look_up(self, key: str, label: str | None) -> str:
        name = self._names.get(key) or label
        self.has_unknown_ids |= not name
        return str(name or key)

    def _convert_markup(self, text: str) -> str:
        # Slack escapes only these three characters. `html.unescape` would also change "&copy=1" in a link.
        return _MARKUP.sub(self._convert_link, text).replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")

    def _convert_link(self, link: re.Match[str]) -> str:
        target: str = link[1]
        label: str | None = link[2]
        if target[0] in "@#":
            return target[0] + self._look_up(target[1:], label)
        if target[0] == "!":  # a group, a date, or a word such as "here"
            return label or f"@{target[1:]}"
        if ":" not in target:
            return link[0]
        is_bare = label in (None, "", target, target.partition(":")[2].removeprefix("//"))
        return (label or target) if is_bare else f"[{label}]({target})"


def _read_app_text(message: dict[str, Any]) -> str:
    """Return the text of an app's message that has only blocks or attachments."""
    parts: list[Any] = []
    for block in list_objects(message.get("blocks")):
        parts += [block.get("text"), *list_objects(block.get("fields")), *list_objects(block.get("elements"))]
    for attachment in list_objects(message.get("attachments")):
        shown = join_text([attachment.get(key) for key in ("pretext", "title", "text")])
        parts.append(shown or attachment.get("fallback"))
    return join_text(parts)
