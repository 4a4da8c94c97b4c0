"""The route of requests while the private database is missing or damaged. Nothing that it keeps may be shared."""

import asyncio
from typing import Any

from msgspec import structs

from cortex.errors import Corrupt, CortexError
from cortex.memory import kept_sessions, private_damage
from cortex.memory.personal_preferences import is_about_person
from cortex.memory.private_record import PrivateLoss
from cortex.memory.recall import briefings
from cortex.ops.facts import preferences
from cortex.ops.node.doctor import Check
from cortex.ops.operation import Operation
from cortex.ops.private.files import Run
from cortex.settings import Settings
from cortex.settings.project_detection import USER, check_name

_STORES = frozenset({"fact.store", "fact.store_batch"})
_READS = frozenset({"memory.search", "memory.recall", "memory.hook_facts"})


async def route_around(loss: PrivateLoss, operation: Operation, request: Any, project: str, shared: Run) -> Any:
    """Run a request on the shared database alone, or refuse it. `project` is the caller's."""
    if _needs_private_database(loss, operation, request, project):
        raise loss.make_error()
    result = await shared(request)
    if operation.name == "node.doctor":
        return structs.replace(result, ok=False, checks=[*result.checks, describe_loss(loss)])
    if operation.name == "memory.recall":
        facts = [briefings.restore_fact(fact) for fact in result.facts]
        notes = [private_damage.describe_omission(loss)]
        return briefings.rebuild_briefing(result, facts, notes, has_query=bool((request.query or "").strip()))
    if operation.name in _READS and hasattr(result, "notes"):
        return structs.replace(result, notes=[*result.notes, private_damage.describe_omission(loss)])
    return result


async def require_damage(
    settings: Settings, error: CortexError, operation: Operation, request: Any, project: str
) -> PrivateLoss:
    """Return the damage that made a request fail, if `route_around` can repeat the request. Otherwise raise."""
    damage = await asyncio.to_thread(private_damage.find_damage, settings, error)
    if damage is None:
        raise error
    is_plain_store = operation.name == "fact.store" and not request.replaces
    is_repeatable = is_plain_store or operation.name in {*_READS, "node.doctor"}
    if not is_repeatable or _needs_private_database(damage, operation, request, project):
        raise Corrupt(damage.message, damage.hint) from error
    return damage


def describe_loss(loss: PrivateLoss) -> Check:
    return Check(name="private database", ok=False, found=loss.message, hint=loss.hint)


def _needs_private_database(loss: PrivateLoss, operation: Operation, request: Any, project: str) -> bool:
    if getattr(request, "private", False) or operation.name == "private.share":
        return True
    if operation.name == "episode.record" and loss.record.keeps_episodes:
        return True
    if operation.name in _STORES:
        return any(_may_be_private(loss, fact, project) for fact in getattr(request, "facts", [request]))
    if operation.name == "fact.list" and not loss.is_certain:  # the device may share `user` on purpose
        return False
    if operation.name in {"transfer.import", "transfer.export"} and request.all_projects:
        return True
    return hasattr(request, "project") and operation.name not in _READS and _is_private_project(loss, request, project)


def _may_be_private(loss: PrivateLoss, fact: Any, project: str) -> bool:
    if _is_private_project(loss, fact, project):
        return True
    if kept_sessions.is_saved_session(fact.type, fact.key):
        return bool(loss.record.keeps_episodes)
    if fact.key and loss.is_certain:  # a new value of a private fact key is private too
        return True
    may_be_preference = fact.project is None and fact.type in preferences.TYPES
    return loss.record.keeps_user and may_be_preference and is_about_person(fact.content)


def _is_private_project(loss: PrivateLoss, request: Any, project: str) -> bool:
    return loss.record.keeps_user and check_name(request.project or project) == USER
