"""Random bytes from the system, fetched many at a time: at each fetch another thread may take its turn first."""

import os

BLOCK_BYTES = 16
_BLOCKS = 256

_left: list[bytes] = []


def random_block() -> bytes:
    """16 random bytes that nobody else gets. May be called from any thread."""
    while True:
        try:
            return _left.pop()
        except IndexError:
            fetched = os.urandom(_BLOCKS * BLOCK_BYTES)
            _left.extend(fetched[at : at + BLOCK_BYTES] for at in range(0, len(fetched), BLOCK_BYTES))


# A process that was forked has the same bytes in memory as its parent.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_left.clear)
