"""`cortex`, with frequent refreshes, that kills itself at the step which the file `KILL_FILE` names.

The file is deleted first, so that a test can tell that the step was reached.
"""

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from cortex.__main__ import main
from cortex.db.database import Database
from cortex.memory.changes import bulk_erase
from cortex.memory.erasure import erasure
from cortex.memory.ops.erasure import received
from cortex.sync.ops.subscriptions import records, refresh, refresher
from cortex.sync.subscriptions import copies
from cortex.sync.subscriptions.publishing import PublishedProject

# The function before whose call the process dies.
SUBSCRIBER_STEPS = {
    "saving the history": (records, "write_record"),
    "erasing": (bulk_erase, "erase_facts"),
    "storing the proofs": (copies, "insert_rows"),
    "saving the outcome": (refresh.Refresh, "_conclude"),
    "starting a scrub": (received, "scrub_erased"),
    "clearing the files": (Database, "clear_unused_space"),
    "ending a scrub": (erasure, "mark_scrubbed"),
}
PUBLISHER_STEPS = {"comparing": (PublishedProject, "compare"), "sending facts": (PublishedProject, "fetch")}


def add_kill(step: str, owner: object, name: str) -> None:
    path = Path(os.environ["KILL_FILE"])
    original = getattr(owner, name)

    def call(*arguments: Any, **options: Any) -> Any:
        with suppress(FileNotFoundError):
            if path.read_text() == step:
                path.unlink()
                os.kill(os.getpid(), signal.SIGKILL)
        return original(*arguments, **options)

    setattr(owner, name, call)


if __name__ == "__main__":
    refresher.REFRESH_SECONDS = float(os.environ["REFRESH_SECONDS"])
    refresh.REQUEST_SECONDS = 3_600  # so that a process that waits for a hanging publisher fails its test
    for each, target in (SUBSCRIBER_STEPS | PUBLISHER_STEPS).items():
        add_kill(each, *target)
    sys.exit(main())
