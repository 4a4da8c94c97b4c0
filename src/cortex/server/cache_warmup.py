"""The questions that are asked most: kept in the file when a node ends, and answered once it starts again.

They are in the database itself, so that they are as safe as what they ask for, and forgetting a fact deletes them.
"""

import asyncio
import typing
from typing import Any

import msgspec

from cortex.app import App
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.memory import change_versions
from cortex.ops.catalog import BY_NAME, BY_REQUEST
from cortex.ops.invoke import decode
from cortex.ops.operation import Request, encode_custom

# The questions that a node answers before they are asked, after its start.
ASKED_OFTEN_MAX = 100
ASKED_BYTES_MAX = 4 << 10
WARMING_PAUSE_SECONDS = 0.01


async def warm_cache(app: App) -> int:
    """Answer what was asked most before, one at a time. Returns how many answers are ready."""
    try:
        rows = await app.context.database.read(
            lambda tx: tx.execute("SELECT request FROM asked_often ORDER BY place").fetchall()
        )
    except CortexError:
        return 0  # whoever asks for something is told what is wrong
    ready = 0
    for (text,) in typing.cast("list[tuple[str]]", rows):
        try:
            await app.call(_read(text))
            ready += 1
        except (CortexError, msgspec.DecodeError, KeyError):
            pass  # nobody asked for it yet, or another version of Cortex wrote it
        # Whoever does ask comes first.
        await asyncio.sleep(WARMING_PAUSE_SECONDS)
    return ready


async def save_top_questions(app: App) -> None:
    """Write down what was asked most, for the next start. Nothing of it where a fact was forgotten meanwhile."""
    secret, often = app.context.answers.most_asked(ASKED_OFTEN_MAX)
    texts = [text for text in map(_text, often) if len(text) <= ASKED_BYTES_MAX]
    if not texts or not app.context.database.writable:
        return

    def write(tx: Tx) -> None:
        if change_versions.read_versions(tx, ())[0] != secret:
            return
        tx.execute("DELETE FROM asked_often")
        tx.executemany("INSERT INTO asked_often (request) VALUES (?)", [(text,) for text in texts])

    try:
        await app.context.database.write(write)
    except CortexError:
        pass  # the next start begins with nothing ready


def _text(request: Any) -> str:
    name = BY_REQUEST[type(request)].name
    return msgspec.json.encode((name, request), enc_hook=encode_custom).decode()


def _read(text: str) -> Request[Any]:
    name, given = msgspec.json.decode(text, type=tuple[str, dict[str, Any]])
    return decode(BY_NAME[name], given)
