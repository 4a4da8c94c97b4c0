"""uvicorn's WebSockets, whose messages take their turns with all else that arrives."""

from typing import Any

from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol

from cortex.base import limits
from cortex.errors import Unavailable
from cortex.server.body_budget import BodyBudget

# The code by which a WebSocket is closed that may be opened again later.
_LATER = 1013


class Socket(WebSocketsSansIOProtocol):
    """One client. Of a message that is not whole yet, the server knows nothing but what is counted here."""

    # How much of a message had come when it was last looked at, and since when.
    _came = 0
    _since = 0.0

    def __init__(self, *given: Any, **named: Any) -> None:
        super().__init__(*given, **named)
        self._arriving = BodyBudget()

    def data_received(self, data: bytes) -> None:
        """Take what came; where others take the room, the connection ends."""
        try:
            self._arriving.count(len(data))
        except Unavailable as error:
            self._arriving.forget()
            self.conn.fail(_LATER, str(error))
            self.transport.write(b"".join(self.conn.data_to_send()))
            self.transport.close()
            return
        super().data_received(data)
        if not self.frames and not self.conn.reader.buffer:
            self._arriving.forget()  # nothing is half there, such as after a ping

    def send_receive_event_to_app(self) -> None:
        """Hand a whole message over, which is read at once."""
        super().send_receive_event_to_app()
        self._arriving.forget()

    def connection_lost(self, exc: Exception | None) -> None:
        """Give back the room of what never became whole."""
        self._arriving.forget()
        super().connection_lost(exc)

    def overdue(self, now: float, *, crowded: bool) -> bool:
        """Whether the client has kept others waiting for too long with a large message that does not go on."""
        came = self._arriving.size // limits.HTTP_PACE_BYTES
        if came != self._came:
            self._came, self._since = came, now
        return came > 0 and now - self._since > limits.HTTP_CLIENT_SECONDS
