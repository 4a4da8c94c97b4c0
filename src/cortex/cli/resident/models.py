"""The embedding models that the resident process holds: usually one."""

import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cortex.base.system.files import stat_or_none
from cortex.errors import CortexError
from cortex.retrieval.embed import choose, model_files
from cortex.retrieval.embed.model_files import LocalModel

if TYPE_CHECKING:
    from cortex.retrieval.embed.embedder import Embedder

# While another model is in use, one that was not used for this long is released.
UNUSED_SECONDS = 60


class HeldModels:
    """Loads each model once. One whose files have changed is loaded, and so checked, again."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._models: dict[object, tuple[Embedder, float]] = {}

    def open(self, folder: Path, model: LocalModel) -> "Embedder":
        """Return the model in a folder. Raises as loading it does."""
        statuses = (stat_or_none(folder / file.name) for file in model.files)
        key = model.version, *(status and (status.st_dev, status.st_ino, status.st_mtime_ns) for status in statuses)
        with self._lock:
            embedder = self._models[key][0] if key in self._models else choose.load_model(folder, model)
            now = time.monotonic()
            self._models = {other: held for other, held in self._models.items() if now - held[1] < UNUSED_SECONDS}
            self._models[key] = embedder, now
        return embedder

    def answer(self, question: str, folder: str, version: str, value: Any) -> bytes | bool | None:
        """Answer a `SharedEmbedder`. None lets it load the model itself, and report why that fails."""
        if (model := model_files.find_embedder(version)) is None:
            return None
        try:
            embedder: Any = self.open(Path(folder), model)
        except CortexError:
            return None
        if question == "embed":
            # One at a time: given several, the model starts threads that take 9 MB more.
            return b"".join(embedder.embed([text]).tobytes() for text in value)
        return embedder.knows_words(value) if question == "knows_words" else question == "open" or None
