"""Waiting until a pipe or a socket can be used."""

import select


def is_ready(stream: object, seconds: float | None, event: int = select.POLLIN) -> bool:
    """Wait for a pipe or socket. Unlike `select.select`, this accepts descriptors above 1023."""
    poll = select.poll()
    poll.register(stream, event)
    return bool(poll.poll(None if seconds is None else seconds * 1000))
