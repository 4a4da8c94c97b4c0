"""Code memory queries for hooks. They never wait for indexing to finish."""

import contextvars
import queue
import threading
import time
from pathlib import Path

from msgspec import Struct

from cortex.base.anchors import Anchor, AnchorRecord
from cortex.code.anchors.jobs import CheckAnchors, ListTouchedUnits, SelectAnchors, SelectEditedAnchors
from cortex.code.answers.questions import EDITED_FILES_MAX, DescribeEdit, DrawCodeMap
from cortex.code.jobs import Job, JobCaller
from cortex.code.worker.client import CodeClient
from cortex.errors import CortexError, Forbidden, Invalid, NotFound
from cortex.hooks import background, error_log
from cortex.integrations import clients
from cortex.parts import LIST_TOUCHED
from cortex.settings import Settings, get_default_project

# If more files than this remain to be indexed, a hook gives up at once instead of waiting for its deadline.
AWAITED_FILES_MAX = 150
TOUCHED_SECONDS = 20


class _SlowIndexing(TimeoutError):
    """The job is running, but has too many files left to wait for."""


class HookQuestions:
    """Queries about a folder's tree. They run as the client's agent, so any changes found are attributed to it."""

    def __init__(self, settings: Settings, host: str, folder: Path, deadline: float, *, may_register: bool) -> None:
        self._settings = settings
        self._folder = folder
        self._deadline = deadline
        self._client = CodeClient(settings)
        self._caller = JobCaller(
            actor=settings.agent or clients.get_agent_name(host),
            project=get_default_project(settings, folder),
            folder=str(folder.absolute()),
            may_register=may_register,
        )

    def draw_map(self, late_map: Path) -> str | None:
        """Return the code map, an empty text if there is none, or None if it takes too long.

        After a timeout, a background command writes the map to `late_map`. That is skipped while the worker builds a
        large index, because RAM is scarcest then. A later hook asks again.
        """
        try:
            answer = self._ask(DrawCodeMap(), detached=True)
        except TimeoutError as error:
            is_worker_indexing = isinstance(error, _SlowIndexing) and self._client.uses_worker
            # the command would register any folder as a workspace
            if self._caller.may_register and not is_worker_indexing:
                options = f"--db={self._settings.db}", f"--project={self._caller.project}", "--json"
                background.start_command(self._folder, "code", "map", *options, output=late_map)
            return None
        return answer.text if answer else ""

    def describe_edit(self, paths: list[Path]) -> list[str]:
        """Describe the effects of editing these files. Without paths, use the most recently changed files."""
        try:
            answer = self._ask(DescribeEdit(paths=[str(path) for path in paths[:EDITED_FILES_MAX]]), detached=True)
        except TimeoutError:
            return []
        return answer.lines if answer else []

    def check_anchors(self, records: list[AnchorRecord]) -> dict[AnchorRecord, Anchor]:
        answer = self._try_asking(CheckAnchors(records=records)) if records else None
        return answer.by_record if answer else {}

    def select_anchors(self, records: list[AnchorRecord], paths: list[Path]) -> dict[AnchorRecord, Anchor]:
        """Return the states of the anchors in these files. Without paths, use the files being worked on."""
        answer = self._try_asking(SelectAnchors(records=records, paths=list(map(str, paths)))) if records else None
        return answer.by_record if answer else {}

    def select_edited(self, records: list[AnchorRecord], paths: list[Path]) -> dict[AnchorRecord, Anchor]:
        """Return the states of the anchors whose code changed in these files. Without paths, use all files."""
        answer = (
            self._try_asking(SelectEditedAnchors(records=records, paths=list(map(str, paths)))) if records else None
        )
        return answer.by_record if answer else {}

    def list_touched(self, paths: list[Path], since: str | None) -> list[str]:
        """Return the symbols in these files that changed since a revision, or [] if that is unknown."""
        answer = self._try_asking(ListTouchedUnits(paths=list(map(str, paths)), since=since))
        return answer.addresses if answer else []

    def _try_asking[R: Struct](self, job: Job[R]) -> R | None:
        """Run an optional query and return None on failure, so that facts are still shown and saved."""
        try:
            return self._ask(job, detached=False)
        except TimeoutError:
            return None
        except CortexError as error:
            error_log.write_line(self._settings.home, f"a code memory query failed: {error.message}")
            return None

    def _ask[R: Struct](self, job: Job[R], *, detached: bool) -> R | None:
        """Return a job's result, or None in a folder that is not a workspace. Raises TimeoutError."""
        outcomes: queue.SimpleQueue[R | BaseException] = queue.SimpleQueue()

        def leave_if_long(done: int, total: int, _label: str) -> None:
            if total - done > AWAITED_FILES_MAX:
                outcomes.put(_SlowIndexing())

        def run() -> None:
            try:
                outcomes.put(self._client.run(job, self._caller, leave_if_long, detached=detached))
            except BaseException as error:  # noqa: BLE001  # raised again in the waiting thread
                outcomes.put(error)

        threading.Thread(target=contextvars.copy_context().run, args=(run,), daemon=True).start()
        try:
            outcome = outcomes.get(timeout=max(0, self._deadline - time.monotonic()))
        except queue.Empty:
            raise TimeoutError from None
        if isinstance(outcome, NotFound | Forbidden | Invalid) and not self._caller.may_register:
            return None
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome


@LIST_TOUCHED.fill
def list_touched(settings: Settings, host: str, folder: Path, paths: list[Path], since: str | None) -> list[str]:
    questions = HookQuestions(settings, host, folder, time.monotonic() + TOUCHED_SECONDS, may_register=False)
    return questions.list_touched(paths, since)
