"""Query cache warm-up: the most frequent queries are saved at shutdown and run again at start-up.

They are stored in the database, so they have the same protection as the facts, and forgetting a fact deletes them.
"""

import asyncio
import typing
from typing import Any

import msgspec

from cortex.app import App
from cortex.db.connect import Tx
from cortex.dispatch.catalog import BY_NAME, BY_REQUEST
from cortex.dispatch.invoke import decode
from cortex.errors import CortexError
from cortex.memory.facts import change_versions
from cortex.ops.operation import Request, encode_custom

# The number of queries to run at start-up, and the maximum size of each.
ASKED_OFTEN_MAX = 100
ASKED_BYTES_MAX = 4 << 10
WARMING_PAUSE_SECONDS = 0.01


async def warm_cache(app: App) -> int:
    """Run the saved queries one at a time, and return how many succeeded."""
    try:
        rows = await app.context.database.read(
            lambda tx: tx.execute("SELECT request FROM asked_often ORDER BY place").fetchall()
        )
    except CortexError:
        return 0  # the first real request will report the error
    ready = 0
    for (text,) in typing.cast("list[tuple[str]]", rows):
        try:
            await app.call(_decode_request(text))
            ready += 1
        except CortexError, msgspec.DecodeError, KeyError:
            pass  # no client is waiting, and the query may have been saved by another Cortex version
        # Give real requests priority.
        await asyncio.sleep(WARMING_PAUSE_SECONDS)
    return ready


async def save_top_questions(app: App) -> None:
    """Save the most frequent queries for the next start. Skip this if a fact was forgotten after they ran."""
    secret, often = app.context.answers.list_top_requests(ASKED_OFTEN_MAX)
    texts = [text for text in map(_encode_request, often) if len(text) <= ASKED_BYTES_MAX]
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
        pass  # the next start has a cold cache


def _encode_request(request: Any) -> str:
    name = BY_REQUEST[type(request)].name
    return msgspec.json.encode((name, request), enc_hook=encode_custom).decode()


def _decode_request(text: str) -> Request[Any]:
    name, fields = msgspec.json.decode(text, type=tuple[str, dict[str, Any]])
    return decode(BY_NAME[name], fields)
