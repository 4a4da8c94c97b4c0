"""A session for the OpenAI Agents SDK that keeps a conversation as the turns of a thread, in a project of its own."""

import uuid
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, cast

from msgspec import Struct, ValidationError, convert, structs, to_builtins

from cortex.base import limits
from cortex.base.sensitive.secret_text import SessionSecrets
from cortex.client.api import Cortex, SyncCortex
from cortex.errors import Conflict, Invalid, NotFound
from cortex.integrations.frameworks import secret_values
from cortex.integrations.frameworks.connection import (
    ATTEMPTS_MAX,
    AdapterConnection,
    logger,
    make_contention_error,
    require_extra,
)
from cortex.memory.items import json_text, names
from cortex.memory.model import Fact
from cortex.requests import ListFacts, NewFact, RetractFact

with require_extra("openai-agents"):
    from agents import SessionSettings, TResponseInputItem

__all__ = ["CortexSession"]

TURN_TYPE = "message"
THREAD = "conversation"
LABEL_CHARS_MAX = 40
# A longer item, such as one with an image, is split into several facts. A character takes up to four bytes.
PART_CHARS_MAX = limits.CONTENT_BYTES_MAX // 4 - 2 * LABEL_CHARS_MAX
# A message is stored as its text if its other fields take at most this much of `meta`.
FRAME_BYTES_MAX = limits.META_BYTES_MAX // 4


class _TurnMeta(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The `meta` of a fact that holds an item, or a part of one."""

    # Identifies the call of `add_items`, and the item's position in it.
    batch: str
    item: int
    part: int = 0
    parts: int = 1
    # The fact's content begins with this and a colon.
    label: str
    # A message as JSON, with an empty text. If this is None, the fact's content is the whole item as JSON.
    frame: str | None = None


_Parts = list[tuple[Fact, _TurnMeta]]


class CortexSession:
    """A session for `Runner.run(session=...)`. Its items are facts in the project `PREFIX/SESSION_ID`.

    Popping and clearing erase items. `erase=True` also scrubs the raw files at once, and `erase=False` only retracts
    them. Secrets are replaced with placeholders unless `allow_secret` is set.
    """

    def __init__(
        self,
        session_id: str,
        memory: Cortex | SyncCortex,
        *,
        prefix: str = "openai-agents",
        session_settings: SessionSettings | dict[str, Any] | None = None,
        allow_secret: bool = False,
        erase: bool | None = None,
    ) -> None:
        self.session_id = names.check_identifier("session_id", session_id)
        if not isinstance(session_settings, SessionSettings):
            session_settings = SessionSettings().resolve(session_settings)
        self.session_settings: SessionSettings | None = session_settings
        self._connection = AdapterConnection(memory, allow_secret=allow_secret, erase=erase)
        self._project = names.make_project_name([names.check_identifier("prefix", prefix), session_id])
        self._secrets = SessionSecrets()  # a reply that repeats a password arrives in a later call

    async def get_items(self, limit: int | None = None) -> list[TResponseInputItem]:
        """Return the latest `limit` items, oldest first."""
        if limit is None:
            limit = SessionSettings().resolve(self.session_settings).limit
        items = await self._connection.run_async(self._read_latest, None if limit is None or limit < 0 else limit)
        return [item for _, item in items]

    async def add_items(self, items: list[TResponseInputItem]) -> None:
        """Append items. If one is refused, none is stored."""
        if items:
            await self._connection.run_async(self._append, items)

    async def pop_item(self) -> TResponseInputItem | None:
        """Remove and return the latest item."""
        return await self._connection.run_async(self._pop)

    async def clear_session(self) -> None:
        """Remove all items."""
        await self._connection.run_async(self._clear)

    def close(self) -> None:
        """Do nothing, for programs written for `SQLiteSession`. The connections belong to the memory."""
        return

    async def _read_latest(self, limit: int | None) -> list[tuple[list[Fact], TResponseInputItem]]:
        facts: list[Fact] = []
        page_size = limits.PAGE_MAX if limit is None else min(limit + limits.PAGE_DEFAULT, limits.PAGE_MAX)
        async for page in self._connection.iter_pages(
            ListFacts(project=self._project, types=[TURN_TYPE], limit=page_size)
        ):
            facts += page
            # Pages are in order of change. The facts that remain are no newer than an unrevised fact before them.
            if limit is not None and page and page[-1].revision == 1:
                items = _decode_items(fact for fact in facts if fact.valid_from > page[-1].valid_from)
                if len(items) >= limit:
                    return items[len(items) - limit :]
        items = _decode_items(facts)
        return items if limit is None else items[max(0, len(items) - limit) :]

    async def _append(self, items: list[TResponseInputItem]) -> None:
        prepared = [self._prepare_item(item) for item in items]
        latest = await self._read_latest(1)
        seq = (latest[0][0][-1].seq or 0) + 1 if latest else 0
        # The position orders batches that were committed at the same time.
        batch = f"{seq:012}-{uuid.uuid4().hex}"
        facts: list[NewFact] = []
        for number, item in enumerate(prepared):
            for content, meta in _encode_item(item, batch, number):
                facts.append(
                    NewFact(
                        content=content,
                        type=TURN_TYPE,
                        project=self._project,
                        thread=THREAD,
                        seq=seq + len(facts),
                        # Without a key, equal items that two processes add at once would count as duplicates.
                        key=f"{batch[-12:]}-{len(facts)}",
                        meta=to_builtins(meta),
                    )
                )
        await self._connection.store_checked(facts)

    def _prepare_item(self, item: object) -> dict[str, Any]:
        """Replace an item's secrets. An error would fail the whole run, after the model and the tools have acted."""
        if not isinstance(item, dict):
            raise Invalid(f"a session item must be a dict, not {type(item).__name__}", "use `to_input_item()`")
        if self._connection.allow_secret:
            return item
        encoded = json_text.encode_text(item)
        replaced: dict[str, Any] = secret_values.replace_secrets(item, self._secrets)
        if json_text.encode_text(replaced) != encoded:
            logger.warning("replaced a secret in the project %s; pass `allow_secret=True` to keep it", self._project)
        return replaced

    async def _pop(self) -> TResponseInputItem | None:
        for _ in range(ATTEMPTS_MAX):
            if not (latest := await self._read_latest(1)):
                return None
            facts, item = latest[0]
            try:
                # Only one process can retract a fact, so only that process returns the item.
                await self._connection.call(RetractFact(id=facts[0].id))
            except Conflict, NotFound:
                continue
            await self._connection.remove(facts if self._connection.erase else facts[1:])
            return item
        raise make_contention_error(f"the session {self.session_id!r}")

    async def _clear(self) -> None:
        request = ListFacts(project=self._project, types=[TURN_TYPE])
        await self._connection.remove(await self._connection.list_removable(request))


def _read_message_text(item: dict[str, Any]) -> str | None:
    match item.get("content"):
        case str(text) | [{"text": str(text)}]:
            return text
    return None


def _replace_message_text(item: dict[str, Any], text: str) -> dict[str, Any]:
    content = item["content"]
    return item | {"content": text if isinstance(content, str) else [content[0] | {"text": text}]}


def _encode_item(item: dict[str, Any], batch: str, number: int) -> list[tuple[str, _TurnMeta]]:
    """Return the content and `meta` of an item's facts. A message reads `user: …`, as in an imported chat."""
    label = names.encode_path([str(item.get("role") or item.get("type") or "item")])[:LABEL_CHARS_MAX]
    text = _read_message_text(item)
    frame = None if text is None else json_text.encode_text(_replace_message_text(item, ""))
    if text is None or frame is None or len(frame.encode()) > FRAME_BYTES_MAX or json_text.has_surrogate(text):
        text = json_text.encode_text(item)
        frame = None
    starts = range(0, len(text) or 1, PART_CHARS_MAX)
    meta = _TurnMeta(batch=batch, item=number, parts=len(starts), label=label, frame=frame)
    return [
        (f"{label}: {text[start : start + PART_CHARS_MAX]}", structs.replace(meta, part=part))
        for part, start in enumerate(starts)
    ]


def _decode_items(facts: Iterable[Fact]) -> list[tuple[list[Fact], TResponseInputItem]]:
    """Return each item with its facts, oldest first. Leave out an item that lacks a part, because it was removed."""
    groups: dict[tuple[str, int], _Parts] = defaultdict(list)
    for fact in facts:
        with suppress(ValidationError):  # the fact is not an item
            meta = convert(fact.meta, _TurnMeta)
            groups[meta.batch, meta.item].append((fact, meta))
    items = []
    for place in sorted(groups, key=lambda place: (groups[place][0][0].valid_from, place)):
        parts = sorted(groups[place], key=lambda part: part[1].part)
        if len(parts) == parts[0][1].parts and (item := _decode_item(parts)) is not None:
            items.append(([fact for fact, _ in parts], cast("TResponseInputItem", item)))
    return items


def _decode_item(parts: _Parts) -> dict[str, Any] | None:
    text = "".join(fact.content.removeprefix(f"{meta.label}: ") for fact, meta in parts)
    fact, meta = parts[0]
    item = json_text.decode_object(meta.frame or text)
    if item is None:
        logger.warning("left fact %s out of its session: it was revised and is no longer JSON", fact.id)
        return None
    return _replace_message_text(item, text) if meta.frame else item
