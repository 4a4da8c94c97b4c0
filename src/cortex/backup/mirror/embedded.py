"""The in-process SurrealDB engine. It fails if another process has it open, so callers must hold the mirror's lock."""

import shutil
from collections.abc import Mapping
from typing import Any

from surrealdb import BlockingEmbeddedSurrealConnection, SurrealError

from cortex.backup.mirror.protocol import bind_value, read_response, read_results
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
        except (SurrealError, ValueError) as error:  # Raised for a regular expression, for example.
            raise Invalid(f"cannot read SurrealDB's result: {error}", "cast the value with <string>") from None
        return read_results(read_response(response))

    def delete_files(self) -> None:
        """Delete the engine's files. Old text stays in them after a record is deleted."""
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
        except SurrealError as error:
            hint = "if it is damaged, delete that folder and run `cortex mirror sync`"
            raise Unavailable(f"cannot open {self.folder}: {error}", hint) from None
        return engine
