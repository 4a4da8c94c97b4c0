"""Keeps the facts that a machine imported from its working tree out of its first sync.

A document leaves as it is only if all its versions were published, and the hub cannot have a newer one. Any other moves
to the private database with its history. The next import treats it like a private file that git has begun to track.
"""

import asyncio
import re
import time
from collections.abc import Mapping
from contextlib import closing, suppress
from itertools import batched
from pathlib import Path
from typing import ClassVar

from msgspec import structs

from cortex.base import limits
from cortex.base.request_base import Run
from cortex.db.connect import Tx
from cortex.documents.entries import document_facts, statements
from cortex.documents.entries.document_facts import DocumentIndex
from cortex.documents.following import publication, refresh, shared_versions
from cortex.documents.stored import team
from cortex.documents.team import clone, ordering
from cortex.documents.team.model import ReadTeamMemory, TeamVersion
from cortex.documents.team.refresh import read_agreed_remote
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.documents.watchlist.stamps import UNSETTLED
from cortex.errors import Conflict, CortexError, Forbidden, NotFound, Unavailable
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import HELD_BACK
from cortex.memory.facts import lookup, marks
from cortex.memory.model import Fact, get_git_state
from cortex.memory.ops.private import moving
from cortex.memory.projects import projects
from cortex.ops.consistency import suspend_following
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Order
from cortex.settings.document_naming import escape_name

_LOCK_SECONDS = 30
_WORD = re.compile(r"\w+")


class DraftsHeldBack(Command[None], frozen=True, kw_only=True, tag="drafts_held_back"):
    """The command that keeps the erasure of these facts from reaching their other versions."""

    order: ClassVar[Order] = "gossip"

    project: str
    fact_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        for fact_id in self.fact_ids:
            marks.write_mark(tx, log, HELD_BACK, fact_id, self.project, 1)


async def screen_source(ctx: Context, source: FollowedSource, ask_hub: Run, hub_heads: Mapping[str, str]) -> None:
    """Withhold a source's unsent drafts. Every step can be repeated, and the sync fails unless all are done."""
    async with refresh.lock_source(ctx.settings, source, time.monotonic() + _LOCK_SECONDS) as is_locked:
        if not is_locked:
            raise Unavailable("cannot sync while followed files are being imported", "try again")
        state = sources.read_state(ctx.settings, source)
        if state.is_screened:
            return
        await (_check_team_files if source.kind == "team" else _withhold_documents)(
            ctx, source, state, ask_hub, hub_heads
        )
        state.is_screened = True
        state.awaits_hub = True
        sources.write_state(ctx.settings, source, state)
        sources.expire_source(ctx.settings, source)


async def _withhold_documents(
    ctx: Context, source: FollowedSource, state: SourceState, ask_hub: Run, hub_heads: Mapping[str, str]
) -> None:
    root = check.locate_repository(source)
    assert root is not None, "only a source in a repository can be pushed"
    unsent = await ctx.database.read(lambda tx: _read_unsent(tx, ctx, source, root, state, hub_heads))
    if not unsent:
        return
    unopposed = {name: unsent[name] for name in await _select_unopposed(ask_hub, source, root, list(unsent))}
    staying = unsent.keys() - await asyncio.to_thread(_select_published, source, root, state, unopposed)
    for name in staying & state.files.keys():
        state.files[name] = structs.replace(state.files[name], is_private=True, stamp=UNSETTLED)
    sources.write_state(ctx.settings, source, state)
    await _make_private(ctx, source.project, sorted({fact.id for name in staying for fact in unsent[name]}))
    # The remaining text is this clone's own, so the next import may replace it.
    with suspend_following():
        counts = await shared_versions.count_imports(
            ctx.call, source.project, sorted(unsent.keys() & state.files.keys())
        )
    for name, count in counts.items():
        state.files[name] = structs.replace(state.files[name], imports=(count.revisions, count.last_at))


async def _check_team_files(
    ctx: Context, source: FollowedSource, state: SourceState, ask_hub: Run, hub_heads: Mapping[str, str]
) -> None:
    """Refuse to send team facts that this clone could not bring up to date afterwards.

    They cannot be withheld: their ids are the same on every machine, so erasing one would erase it for the team.
    """

    def has_unsent(tx: Tx) -> bool:
        condition = f"p.id = {projects.find_number(tx, source.project) or 0} AND {team.HAS_STATE}"
        return not all(moving.list_own_facts(tx, ctx, condition, hub_heads).values())

    def is_behind(version: TeamVersion) -> bool:
        with closing(clone.open_git(Path(source.path))) as git:
            branch = clone.find_default_branch(git, clone.find_agreed_remote(git, remote), state.retired)
            return branch is None or not ordering.contains_commit(git, branch.commit, version.commit)

    if not await ctx.database.read(has_unsent):
        return
    remote = read_agreed_remote(source)
    with suppress(NotFound, Forbidden):  # a limited API key, or a clone that is gone
        for version in (await ask_hub(ReadTeamMemory(repository=remote.repository, project=source.project))).versions:
            if version.repository == remote.repository and await asyncio.to_thread(is_behind, version):
                raise Conflict(
                    f"cannot sync: the hub has team files from a commit that {escape_name(source.path)} lacks",
                    "run `git fetch` there, or `cortex share --unfollow` to send this machine's versions anyway",
                )


def _read_unsent(
    tx: Tx, ctx: Context, source: FollowedSource, root: Path, state: SourceState, hub_heads: Mapping[str, str]
) -> dict[str, list[Fact]]:
    """Return the first revisions of the unsent facts by document, including documents that have ended since."""
    if (number := projects.find_number(tx, source.project)) is None:
        return {}
    index = DocumentIndex(source.project)
    ended = index.list_names(tx) - document_facts.count_documents(tx, source.project, ctx.now()).keys()
    is_sent = moving.list_own_facts(tx, ctx, f"p.id = {number}", hub_heads)
    unsent = {}
    for name in {*state.files, *publication.locate_documents(source, root, ended)}:
        own = (
            lookup.read_history(tx, fact_id)[0] for fact_id in index.list_ids(tx, name) if is_sent.get(fact_id) is False
        )
        if facts := [fact for fact in own if "commit" not in get_git_state(fact.meta)]:
            unsent[name] = facts
    return unsent


async def _select_unopposed(ask_hub: Run, source: FollowedSource, root: Path, names: list[str]) -> list[str]:
    """Return the documents that no other clone can have replaced or deleted on the hub."""
    repository = publication.name_version(source, root)
    with suppress(Forbidden):  # a project that the hub's API key does not cover
        memory = await ask_hub(ReadTeamMemory(repository=repository, project=source.project))
        if all(version.repository != repository for version in memory.versions):
            counts = await shared_versions.count_imports(ask_hub, source.project, names)
            return [name for name, count in counts.items() if not count.revisions]
    return []


def _select_published(
    source: FollowedSource, root: Path, state: SourceState, documents: Mapping[str, list[Fact]]
) -> set[str]:
    """Return the documents whose facts have only lines that their file once had on the remote's default branch."""
    paths = publication.locate_documents(source, root, documents)
    paths |= {name: Path(file.path) for name, file in state.files.items() if name in documents}
    published: set[str] = set()
    with suppress(CortexError), closing(clone.open_git(root)) as git:  # text that git cannot confirm stays here
        remote = publication.choose_remote(git, source, state)
        branch = clone.find_default_branch(git, remote, state.retired) if remote else None
        if branch is None:
            return published
        options = ("-p", "-m", "--first-parent", "--format=", "--no-color", "--no-textconv", "--no-ext-diff")
        for name, path in paths.items():
            if path.is_relative_to(root) and not (name in state.files and state.files[name].is_private):
                history = git.run("--literal-pathspecs", *clone.LOG, *options, branch.commit, "--", str(path))
                if _has_all_lines(history, documents[name]):
                    published.add(name)
    return published


def _has_all_lines(history: str, facts: list[Fact]) -> bool:
    lines = {"", *(line[1:].strip() for line in history.split("\n"))}
    words = set(_WORD.findall(history.casefold()))
    for fact in facts:
        label, text = statements.to_part(fact).split_label()
        labels = " ".join([label, *fact.tags]).casefold()
        if not (words.issuperset(_WORD.findall(labels)) and lines.issuperset(map(str.strip, text.split("\n")))):
            return False
    return True


async def _make_private(ctx: Context, project: str, fact_ids: list[str]) -> None:
    if not fact_ids:
        return
    await moving.move_facts(ctx, fact_ids, keep=set(fact_ids))
    for batch in batched(fact_ids, limits.IMPORT_BATCH_FACTS):
        await ctx.journal.commit(DraftsHeldBack(actor=ctx.caller.actor, at=ctx.now(), project=project, fact_ids=batch))
    await moving.erase_copies(ctx, fact_ids)
