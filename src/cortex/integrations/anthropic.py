"""Anthropic's memory tool, with each user's files in a project of their own."""

from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

from cortex.client.api import Cortex, SyncCortex
from cortex.errors import CortexError, Sensitive
from cortex.integrations.frameworks.connection import AdapterConnection, require_extra
from cortex.integrations.frameworks.memory_files import MemoryFiles
from cortex.memory.items import names

with require_extra("anthropic"):
    from anthropic.lib.tools import BetaAbstractMemoryTool, BetaAsyncAbstractMemoryTool, ToolError
    from anthropic.types.beta import (
        BetaCacheControlEphemeralParam,
        BetaMemoryTool20250818CreateCommand,
        BetaMemoryTool20250818DeleteCommand,
        BetaMemoryTool20250818InsertCommand,
        BetaMemoryTool20250818RenameCommand,
        BetaMemoryTool20250818StrReplaceCommand,
        BetaMemoryTool20250818ViewCommand,
    )

__all__ = ["AsyncCortexMemoryTool", "CortexMemoryTool"]

_Command = Callable[..., Coroutine[Any, Any, str]]


class CortexMemoryTool(BetaAbstractMemoryTool):
    """The memory tool for `Anthropic().beta.messages.tool_runner`. Its files are facts in the project `PREFIX/USER`.

    Deleting a file erases it with its history. `erase=True` also scrubs the raw files at once, and `erase=False` only
    retracts it. A file with a secret is refused unless `allow_secret` is set.
    """

    def __init__(
        self,
        memory: SyncCortex,
        *,
        user: str,
        prefix: str = "anthropic",
        allow_secret: bool = False,
        erase: bool | None = None,
        cache_control: BetaCacheControlEphemeralParam | None = None,
    ) -> None:
        super().__init__(cache_control=cache_control)
        self._connection = AdapterConnection(memory, allow_secret=allow_secret, erase=erase)
        self._connection.require_blocking()  # Later, the error would reach only the model.
        self._files = MemoryFiles(self._connection, _name_project(prefix, user))

    def view(self, command: BetaMemoryTool20250818ViewCommand) -> str:
        return self._run(self._files.view, command.path, command.view_range)

    def create(self, command: BetaMemoryTool20250818CreateCommand) -> str:
        return self._run(self._files.create, command.path, command.file_text)

    def str_replace(self, command: BetaMemoryTool20250818StrReplaceCommand) -> str:
        return self._run(self._files.replace, command.path, command.old_str, command.new_str)

    def insert(self, command: BetaMemoryTool20250818InsertCommand) -> str:
        return self._run(self._files.insert, command.path, command.insert_line, command.insert_text)

    def delete(self, command: BetaMemoryTool20250818DeleteCommand) -> str:
        return self._run(self._files.delete, command.path)

    def rename(self, command: BetaMemoryTool20250818RenameCommand) -> str:
        return self._run(self._files.rename, command.old_path, command.new_path)

    def clear_all_memory(self) -> str:
        return self._run(self._files.clear)

    def _run(self, command: _Command, *arguments: Any) -> str:
        with _report_to_model():
            return self._connection.run(command, *arguments)


class AsyncCortexMemoryTool(BetaAsyncAbstractMemoryTool):
    """The equivalent of `CortexMemoryTool` for `AsyncAnthropic`."""

    def __init__(
        self,
        memory: Cortex | SyncCortex,
        *,
        user: str,
        prefix: str = "anthropic",
        allow_secret: bool = False,
        erase: bool | None = None,
        cache_control: BetaCacheControlEphemeralParam | None = None,
    ) -> None:
        super().__init__(cache_control=cache_control)
        self._connection = AdapterConnection(memory, allow_secret=allow_secret, erase=erase)
        self._files = MemoryFiles(self._connection, _name_project(prefix, user))

    async def view(self, command: BetaMemoryTool20250818ViewCommand) -> str:
        return await self._run(self._files.view, command.path, command.view_range)

    async def create(self, command: BetaMemoryTool20250818CreateCommand) -> str:
        return await self._run(self._files.create, command.path, command.file_text)

    async def str_replace(self, command: BetaMemoryTool20250818StrReplaceCommand) -> str:
        return await self._run(self._files.replace, command.path, command.old_str, command.new_str)

    async def insert(self, command: BetaMemoryTool20250818InsertCommand) -> str:
        return await self._run(self._files.insert, command.path, command.insert_line, command.insert_text)

    async def delete(self, command: BetaMemoryTool20250818DeleteCommand) -> str:
        return await self._run(self._files.delete, command.path)

    async def rename(self, command: BetaMemoryTool20250818RenameCommand) -> str:
        return await self._run(self._files.rename, command.old_path, command.new_path)

    async def clear_all_memory(self) -> str:
        return await self._run(self._files.clear)

    async def _run(self, command: _Command, *arguments: Any) -> str:
        with _report_to_model():
            return await self._connection.run_async(command, *arguments)


def _name_project(prefix: str, user: str) -> str:
    return names.make_project_name([names.check_identifier("prefix", prefix), names.check_identifier("user", user)])


@contextmanager
def _report_to_model() -> Iterator[None]:
    try:
        yield
    except Sensitive as error:  # its hint names `allow_secret`, which is not the model's decision
        raise ToolError(f"Error: Nothing was saved, because {error.message}. Leave that out") from error
    except CortexError as error:
        raise ToolError(str(error)) from error
