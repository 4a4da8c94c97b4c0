"""The route of requests while the private database is missing or damaged. Nothing that it keeps may be shared."""

import asyncio
from dataclasses import replace
from typing import cast

from msgspec import Struct, structs

from cortex.admin.doctor import Check, Diagnose, Diagnosis
from cortex.base.request_base import Request, asks_for_private, get_project, has_project
from cortex.dispatch.local_backend import LocalBackend
from cortex.documents.imports.import_request import ImportFiles
from cortex.errors import Corrupt, CortexError
from cortex.memory.facts.personal_preferences import is_about_person
from cortex.memory.gate.audience import is_preference_type
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts import preferences
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.share_request import SharePrivate
from cortex.memory.ops.facts.write import NewFact, StoreFact, StoreFacts
from cortex.memory.ops.search.hook_request import SelectHookFacts
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.projects import private_damage
from cortex.memory.projects.private_record import PrivateLoss
from cortex.memory.recall import briefings
from cortex.ops.calls import Backend, add_notes
from cortex.ops.context import PrivateHandle
from cortex.ops.operation import Operation
from cortex.sessions.kept import kept_sessions
from cortex.sessions.ops.episodes.messages import RecordEpisode
from cortex.settings.project_detection import USER, check_name

# These reads are useful without the private facts, and say that they are incomplete.
_PARTIAL_READS = (SearchFacts, Recall, SelectHookFacts)


async def route_around[R: Struct](backend: Backend, operation: Operation, request: Request[R], loss: PrivateLoss) -> R:
    """Run a request on the shared facts alone, or refuse it."""
    if needs_private_database(loss, request, backend.caller.project):
        raise loss.make_error()
    if backend.local is not None:
        ctx = replace(backend.local, hides_user=loss.is_certain and bool(loss.record.keeps_user))
        if operation.private.reads_sources:
            ctx = replace(ctx, private=PrivateHandle())
        backend = LocalBackend(ctx)
    return cast("R", _report_loss(loss, request, await backend.run_shared(operation, request)))


async def require_damage(backend: Backend, request: Struct, error: CortexError) -> PrivateLoss:
    """Return the damage that made a request fail, if `route_around` can repeat the request. Otherwise raise."""
    damage = await asyncio.to_thread(private_damage.find_damage, backend.settings, error)
    if damage is None:
        raise error
    is_plain_store = isinstance(request, StoreFact) and not request.replaces
    is_repeatable = is_plain_store or isinstance(request, (*_PARTIAL_READS, Diagnose))
    if not is_repeatable or needs_private_database(damage, request, backend.caller.project):
        raise Corrupt(damage.message, damage.hint) from error
    return damage


def describe_loss(loss: PrivateLoss) -> Check:
    return Check(name="private database", ok=False, found=loss.message, hint=loss.hint)


def _report_loss(loss: PrivateLoss, request: Struct, result: Struct) -> Struct:
    notes = [private_damage.describe_omission(loss)]
    if isinstance(result, Diagnosis):
        return structs.replace(result, ok=False, checks=[*result.checks, describe_loss(loss)])
    if isinstance(request, Recall) and isinstance(result, briefings.Briefing):
        facts = [briefings.restore_fact(fact) for fact in result.facts]
        return briefings.rebuild_briefing(result, facts, notes, has_query=bool((request.query or "").strip()))
    if isinstance(request, _PARTIAL_READS):
        return add_notes(result, notes)
    return result


def needs_private_database(loss: PrivateLoss, request: Struct, project: str) -> bool:
    if asks_for_private(request):
        return True
    if isinstance(request, _PARTIAL_READS):
        return False
    match request:
        case (
            SharePrivate()
            | ImportFiles(all_projects=True)
            | ExportFacts(all_projects=True)
            | ExportFacts(include_private=True)
        ):
            return True
        case RecordEpisode() if loss.record.keeps_episodes:
            return True
        case StoreFact():
            return _may_be_private(loss, request, project)
        case StoreFacts():
            return any(_may_be_private(loss, fact, project) for fact in request.facts)
        case ListFacts() if not loss.is_certain:  # the device may share `user` on purpose
            return False
    return has_project(request) and _is_private_project(loss, request, project)


def _may_be_private(loss: PrivateLoss, fact: NewFact, project: str) -> bool:
    if _is_private_project(loss, fact, project):
        return True
    if kept_sessions.is_saved_session(fact.type, fact.key):
        return bool(loss.record.keeps_episodes)
    if fact.key and loss.is_certain:  # a new value of a private fact key is private too
        return True
    if is_preference_type(fact.type) and loss.record.keeps_user:
        return True
    may_be_preference = fact.project is None and fact.type in preferences.TYPES
    return bool(loss.record.keeps_user) and may_be_preference and is_about_person(fact.content)


def _is_private_project(loss: PrivateLoss, request: Struct, project: str) -> bool:
    return bool(loss.record.keeps_user) and check_name(get_project(request) or project) == USER
