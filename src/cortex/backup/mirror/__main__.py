"""The mirror's follower process. It reads its settings from stdin, and exits when the server closes stdin."""

import os
import pickle  # nosec B403
import sys
import threading

from cortex.backup.mirror.follower import MirrorFollower


def _exit_with_server() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(0)  # Exiting during a batch is safe, because the next follower sends the batch again.


if __name__ == "__main__":
    settings = pickle.load(sys.stdin.buffer)  # noqa: S301 - from the parent, through a pipe  # nosec B301
    threading.Thread(target=_exit_with_server, daemon=True).start()
    MirrorFollower(settings, lambda note: print(note, file=sys.stderr, flush=True)).run()
