"""The header in which a response names the heads of the ledgers, for a clone that asks for them."""

from contextlib import suppress

from starlette.types import Message, Scope, Send

from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.ledger import heads
from cortex.ledger.findings import UNFORESEEN
from cortex.server.headers import HEADS
from cortex.server.request_info import request_info
from cortex.trust.ops.ledger.growth import list_heads

REQUESTED = (HEADS.encode(), b"1")


def add_heads(database: Database, scope: Scope, send: Send) -> Send:
    """Wrap `send`. The heads are read after the operation, so they cover everything that its response shows."""

    async def send_with_heads(message: Message) -> None:
        if message["type"] == "http.response.start" and request_info(scope).key is not None:
            # The operation has run, so its response must be sent. The clone's next check reports a damaged ledger.
            with suppress(*UNFORESEEN):
                value = database.try_read_cached(_format_heads) or await database.read(_format_heads)
                message = {**message, "headers": [*message["headers"], (HEADS.encode(), value)]}
        await send(message)

    return send_with_heads


def _format_heads(tx: Tx) -> bytes:
    return heads.format_header(list_heads(tx)).encode()
