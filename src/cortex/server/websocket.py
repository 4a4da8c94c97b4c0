"""uvicorn's WebSocket connections, with incoming messages charged against the shared body budget."""

from typing import Any

from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol

from cortex.base import limits
from cortex.errors import Unavailable
from cortex.server.body_budget import BodyBudget

# The WebSocket close code for "Try Again Later".
_LATER = 1013


class Socket(WebSocketsSansIOProtocol):
    """A WebSocket connection that counts the bytes of incomplete messages, which the application cannot see."""

    # The progress of the incoming message at the last check, and the time when it last changed.
    _progress = 0
    _since = 0.0

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._arriving = BodyBudget()

    def data_received(self, data: bytes) -> None:
        """Process incoming data, and close the connection if the budget is used up."""
        try:
            self._arriving.count(len(data))
        except Unavailable as error:
            self._arriving.release()
            self.conn.fail(_LATER, str(error))
            self.transport.write(b"".join(self.conn.data_to_send()))
            self.transport.close()
            return
        super().data_received(data)
        if not self.frames and not self.conn.reader.buffer:
            self._arriving.release()  # no partial message is buffered, for example after a ping

    def send_receive_event_to_app(self) -> None:
        """Deliver a complete message and release its budget, since the application reads it immediately."""
        super().send_receive_event_to_app()
        self._arriving.release()

    def connection_lost(self, exc: Exception | None) -> None:
        self._arriving.release()
        super().connection_lost(exc)

    def is_overdue(self, now: float, *, crowded: bool) -> bool:
        progress = self._arriving.size // limits.HTTP_PACE_BYTES
        if progress != self._progress:
            self._progress = progress
            self._since = now
        return progress > 0 and now - self._since > limits.HTTP_CLIENT_SECONDS
