"""Lets an import of published files write only while its commit is the one that was last recorded."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar

from msgspec import Meta

from cortex.base import ids, limits
from cortex.db.connect import Tx
from cortex.documents.stored import team
from cortex.errors import RevisionConflict
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import ENTRY_KIND, FROM_COMMIT
from cortex.ops.context import Context
from cortex.ops.journal import Command, Journal, Proposal
from cortex.ops.operation import Order

Published = Annotated[
    dict[
        Annotated[str, Meta(max_length=limits.NAME_CHARS_MAX)],
        Annotated[str, Meta(pattern=r"\A[0-9a-f]{40}\Z", extra={"form": "40 hexadecimal digits"})],
    ],
    Meta(description="The repository and commit that the files are from. Following fills this in.", max_length=1),
]


class FencedCommand[R](Command[R], frozen=True, kw_only=True, tag="fenced_command"):
    """The command that applies another, unless a clone has recorded a different commit in the meantime."""

    order: ClassVar[Order] = "gossip"

    command: Command[R]
    project: str
    repository: str
    commit: bytes

    def apply(self, tx: Tx, log: LogAppender) -> R:
        version = team.read_version(tx, self.project, self.repository)
        if version is None or not version.endswith(self.commit):
            raise RevisionConflict("another clone has imported a different commit in the meantime", "run `git fetch`")
        log.add(ENTRY_KIND, subject=FROM_COMMIT + ids.uuid8(self.repository)[8:], project=self.project, digest=version)
        return self.command.apply(tx, log)


@dataclass(frozen=True)
class _FencedJournal:
    journal: Journal
    project: str
    published: Published

    async def commit[R](self, command: Command[R]) -> R:
        ((repository, commit),) = self.published.items()
        fenced = FencedCommand(
            actor=command.actor,
            at=command.at,
            command=command,
            project=self.project,
            repository=repository,
            commit=bytes.fromhex(commit),
        )
        return await self.journal.commit(fenced)

    async def commit_events[R](self, decide: Callable[[Tx], Proposal[R]]) -> R:
        return await self.journal.commit_events(decide)

    async def catch_up(self, seconds: float | None = None) -> None:
        await self.journal.catch_up(seconds)

    async def await_members(self) -> dict[str, bool]:
        return await self.journal.await_members()


def fence_writes(ctx: Context, project: str, published: Published | None) -> Context:
    """Return a context that checks the commit in the transaction of each write."""
    return replace(ctx, journal=_FencedJournal(ctx.journal, project, published)) if published else ctx
