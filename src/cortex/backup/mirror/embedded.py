"""The in-process SurrealDB engine. It does not lock its files, so callers must hold the mirror's lock."""

import shutil
from collections.abc import Mapping
from typing import Any

from surrealdb import BlockingEmbeddedSurrealConnection

from cortex.backup.mirror.protocol import bind_value, read_results
from cortex.errors import Invalid, Unavailable
from cortex.settings import Settings

ENGINE_FOLDER = "surrealkv"


class EmbeddedSurreal:
    """A `SurrealConnection` to the embedded engine's files, which are stored next to the database."""

    def __init__(self, settings: Settings) -> None:
        self.folder = settings.mirror_folder / ENGINE_FOLDER
        self._settings = settings
        self._engine: BlockingEmbeddedSurrealConnection | None = None

    def query(self, text: str, parameters: Mapping[str, Any], *, repeatable: bool = True) -> list[Any]:
        self._engine = self._engine or self._open()
        try:
            response = self._engine.query_raw(text, bind_value(parameters))
        except RuntimeError as error:
            raise Invalid(f"SurrealDB refused the query: {error}") from None
        except (LookupError, ValueError, BufferError) as error:  # Raised for a duration of zero, for example.
            raise Invalid(
                f"the SurrealDB SDK cannot decode the result: {error}", "cast the value with <string>"
            ) from None
        return read_results(response["result"])

    def delete_files(self) -> None:
        """Delete the engine's files. They are append-only, so this is the only way to remove old text from them."""
        self.close()
        discarded = self.folder.with_suffix(".old")  # Rename first, so that a crash cannot leave half a database.
        shutil.rmtree(discarded, ignore_errors=True)
        shutil.rmtree(self.folder.rename(discarded))

    def close(self) -> None:
        if self._engine is not None:
            self._engine.close()
            self._engine = None

    def _open(self) -> BlockingEmbeddedSurrealConnection:
        try:
            engine = BlockingEmbeddedSurrealConnection(f"surrealkv://{self.folder}")
            engine.connect()
            engine.use(self._settings.surreal_namespace, self._settings.surreal_database)
        except RuntimeError as error:
            hint = "if it is damaged, delete that folder and run `cortex mirror sync`"
            raise Unavailable(f"cannot open {self.folder}: {error}", hint) from None
        return engine
