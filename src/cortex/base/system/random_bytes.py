"""Random bytes from the system. They are fetched in bulk, because each fetch releases the GIL."""

import os

BLOCK_BYTES = 16
_BLOCKS = 256

_unused_blocks: list[bytes] = []


def take_random_block() -> bytes:
    """Return 16 random bytes that no other caller gets. Thread-safe."""
    while True:
        try:
            return _unused_blocks.pop()
        except IndexError:
            fetched = os.urandom(_BLOCKS * BLOCK_BYTES)
            _unused_blocks.extend(fetched[at : at + BLOCK_BYTES] for at in range(0, len(fetched), BLOCK_BYTES))


# A forked process would otherwise return the same bytes as its parent.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_unused_blocks.clear)
