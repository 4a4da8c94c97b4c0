"""The follower that a node starts. It reads its settings from standard input, and ends when that is closed."""

import os
import pickle  # nosec B403
import sys
import threading

from cortex.backup.mirror.follower import MirrorFollower


def _exit_with_node() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(0)  # also in the middle of a batch, which the next follower sends again


if __name__ == "__main__":
    settings = pickle.load(sys.stdin.buffer)  # noqa: S301 - from the parent, through a pipe  # nosec B301
    threading.Thread(target=_exit_with_node, daemon=True).start()
    MirrorFollower(settings, lambda note: print(note, file=sys.stderr, flush=True)).run()
