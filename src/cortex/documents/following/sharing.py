"""Decides which sources feed a shared memory, and so are read only as published."""

import asyncio
from pathlib import Path

from cortex.db.connect import query_value
from cortex.documents import privacy
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import check, checkouts
from cortex.documents.watchlist.sources import FollowedSource
from cortex.errors import CortexError
from cortex.memory.projects.project_aliases import has_sign_ins
from cortex.ops import consistency

_HAS_KEY_USERS = "SELECT 1 FROM api_key WHERE revoked_at IS NULL AND last_used_at IS NOT NULL AND scope != 'read'"


async def is_shared(access: MemoryAccess) -> bool:
    """Check whether other machines write to the memory."""
    settings = access.settings
    if access.local is None or settings.place.is_replicated():
        return True
    if not settings.db.exists():
        return False
    return await access.local.database.read(lambda tx: query_value(tx, _HAS_KEY_USERS) is not None or has_sign_ins(tx))


async def is_published(access: MemoryAccess, source: FollowedSource) -> bool:
    if source.kind != "team" and check.locate_repository(source) is None:
        return False
    return await is_shared(access) and await asyncio.to_thread(can_be_pushed, source)


def can_be_pushed(source: FollowedSource) -> bool:
    """Check whether a source has a remote. A path that the user named although git ignores it never gets there."""
    if source.kind == "team":
        return True
    root = check.locate_repository(source)
    if root is None or source.kind == "notes" or source.options.get("private"):
        return False
    had_remote = "/" in source.clone_project
    if not (had_remote or checkouts.list_remotes(checkouts.locate_git_folders(root)[1])):
        return False
    path = Path(source.path)
    return (
        path == root
        or not privacy.find_ignored([path], Path(root.anchor))
        or privacy.find_tracked(root, [path]) != set()
    )


async def sync_device(access: MemoryAccess, *, is_requested: bool = False) -> bool:
    """Sync if this is a device, and return False if that failed. The caller must not hold a source's lock."""
    ctx = access.local
    if ctx is None or not access.settings.hub_file.exists():
        return True
    await asyncio.to_thread(ctx.sync.refresh)
    if not is_requested:
        return await consistency.try_sync(ctx)
    return not any(isinstance(outcome, CortexError) for outcome in (await ctx.sync.sync_now()).values())
