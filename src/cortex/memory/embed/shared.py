"""Access to the resident process's model from other processes, so that a machine loads the model only once."""

import marshal
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import numpy as np

from cortex.base import channel, resident
from cortex.base.system.daemon import launch
from cortex.errors import TimedOut
from cortex.memory.embed.embedder import Embedder, Vectors
from cortex.memory.embed.model_files import DIMENSION, LocalModel
from cortex.settings import Settings

# The maximum number of texts per message. Between messages, the resident process can exit or serve others.
TEXTS_MAX = 16
# After this long without a response, load the model in this process. This is less than `embedder.timeout_ms`.
ANSWER_SECONDS = 7


class SharedEmbedder:
    """An embedder that uses the resident process, or its own model as a fallback. `may_start` lets it start one."""

    def __init__(
        self,
        settings: Settings,
        folder: Path,
        model: LocalModel,
        load_model: Callable[[Path, LocalModel], Embedder],
        *,
        may_start: bool = True,
    ) -> None:
        """Connect, or load the model. Raises the same errors as `LocalEmbedder`."""
        self.name = model.version
        self._settings = settings
        self._folder = folder
        self._model = model
        self._load_model = load_model
        self._files = resident.locate_files(settings.home)
        self._may_start = may_start
        self._own: Embedder | None = None
        self._loading = threading.Lock()
        if self._ask("open", None) is None:
            self._load_own()

    def embed(self, texts: Sequence[str], /) -> Vectors:
        parts = [self._embed_part(list(texts[start : start + TEXTS_MAX])) for start in range(0, len(texts), TEXTS_MAX)]
        return np.concatenate(parts) if parts else np.empty((0, DIMENSION), "f4")

    def knows_words(self, text: str) -> bool:
        answer = self._ask("knows_words", text)
        return bool(self._load_own().knows_words(text) if answer is None else answer)

    def _embed_part(self, texts: list[str]) -> Vectors:
        data = self._ask("embed", texts)
        vectors: Vectors = self._load_own().embed(texts) if data is None else np.frombuffer(data, "f4")
        return vectors.reshape(len(texts), DIMENSION)

    def _load_own(self) -> Any:
        with self._loading:
            self._own = self._own or self._load_model(self._folder, self._model)
            return self._own

    def _ask(self, question: str, value: str | list[str] | None) -> Any:
        """Return the resident process's response, or None if this process must use its own model."""
        if self._own is not None:
            return None
        order = marshal.dumps((question, str(self._folder), self._model.version, value, channel.read_niceness()))
        check = launch.limit_wait(self._files, seconds=ANSWER_SECONDS)
        with suppress(OSError, TimedOut):  # blocked by a sandbox, or the process hangs
            while (answer := self._exchange(order, check)) is None:
                if not resident.start(self._settings, may_spawn=self._may_start) or resident.is_out_of_reach(
                    self._files
                ):
                    return None
                check()
                time.sleep(launch.POLL_SECONDS)
            return marshal.loads(answer)  # noqa: S302 - sent by this user's own process  # nosec B302
        return None

    def _exchange(self, order: bytes, check: launch.WaitCheck) -> bytes | None:
        """Send a request and return the response, or None if no process is running or it exited meanwhile."""
        if (greeted := launch.await_greeting(self._files.address, check)) is None:
            return None
        with closing(greeted[0]) as connection, suppress(ConnectionError):
            connection.send_bytes(order)
            return launch.receive(connection, check)
        return None
