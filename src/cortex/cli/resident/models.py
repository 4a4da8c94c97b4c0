"""The embedding models that the resident process keeps loaded, usually just one."""

import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cortex.base.system.files import stat_or_none
from cortex.errors import CortexError
from cortex.memory.embed import choose, model_files
from cortex.memory.embed.model_files import LocalModel

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Embedder

# A model that has been unused for this long is released when another model is requested.
UNUSED_SECONDS = 60


class ModelCache:
    """A cache of loaded models. If a model's files change, it is loaded and verified again."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._models: dict[object, tuple[Embedder, float]] = {}

    def open(self, folder: Path, model: LocalModel) -> Embedder:
        statuses = (stat_or_none(folder / file.name) for file in model.files)
        key = model.version, *(status and (status.st_dev, status.st_ino, status.st_mtime_ns) for status in statuses)
        with self._lock:
            embedder = self._models[key][0] if key in self._models else choose.load_model(folder, model)
            now = time.monotonic()
            self._models = {other: entry for other, entry in self._models.items() if now - entry[1] < UNUSED_SECONDS}
            self._models[key] = embedder, now
        return embedder

    def answer(self, method: str, folder: str, version: str, value: Any) -> bytes | bool | None:
        """Handle a `SharedEmbedder` request. If this returns None, the caller loads the model itself."""
        if (model := model_files.find_embedder(version)) is None:
            return None
        try:
            embedder: Any = self.open(Path(folder), model)
        except CortexError:
            return None
        if method == "embed":
            # Embed one text at a time, because a batch makes the model start threads that use 9 MB more.
            return b"".join(embedder.embed([text]).tobytes() for text in value)
        return embedder.knows_words(value) if method == "knows_words" else method == "open" or None
