"""Forwarding of commands to a local server for the same database, which already has the embedding model loaded."""

from contextlib import closing
from typing import TYPE_CHECKING, Any, cast

from msgspec import structs

from cortex.app import get_default_actor
from cortex.base.system.agent_shell import list_calling_clients
from cortex.db.connect import connect_reader
from cortex.dispatch.catalog import BY_REQUEST
from cortex.memory.background import backlog
from cortex.memory.embed import choose
from cortex.memory.projects import private_record
from cortex.ops.operation import Operation, Request
from cortex.server import node_file
from cortex.settings import Settings, get_default_project
from cortex.settings.value_types import Secret
from cortex.trust.admission.policy import has_reviewed

if TYPE_CHECKING:
    from cortex.memory.ops.facts.write import StoreFact, StoreFacts
    from cortex.memory.ops.search.recall import Recall
    from cortex.trust.ops.people.people_adding import AddedPerson


def find_node_settings(settings: Settings) -> Settings | None:
    """Return settings to call this database's local server. Return None if none runs with equivalent settings."""
    node = node_file.find_node(settings.db)
    if node is None or node.behaviour != node_file.digest_behaviour(settings):
        return None
    if structs.replace(settings, follows_connections=True).has_connections:
        return None  # It would follow them despite --db, and save a team's responses in this database for retries.
    if list_calling_clients():
        with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
            if has_reviewed(tx):
                return None  # It would take an agent's command for the maintainer's.
    return structs.replace(settings, url=node.url, key=Secret(node.secret), agent=get_default_actor(settings))


def add_member_secret(settings: Settings, operation: Operation) -> Settings:
    """Add the local secret, so that a user can query the status of their own cluster member without an API key."""
    if settings.url is None or settings.key is not None or not operation.terminal.uses_member_secret:
        return settings
    record = node_file.find_port_record(settings.url)
    node = None if record is None else node_file.find_node(record)
    return settings if node is None else structs.replace(settings, url=node.url, key=Secret(node.secret))


def offer_node_url(settings: Settings, added: AddedPerson) -> AddedPerson:
    """Offer a new person the address of this database's server, if it runs."""
    from cortex.trust.ops.people.people_adding import offer_url  # no other command needs it

    node = node_file.find_node(settings.db)
    # A server with only MCP takes no connections, and a configured host name is of more use than a local address.
    if node is None or not node.behaviour or settings.serve_names:
        return added
    return offer_url(added, node.url, "running_server")


def prepare_forwarded_request(settings: Settings, request: Request[Any]) -> Request[Any] | None:
    """Return the request to send to the local server, or None if it does not benefit from the server's model.

    Each forwarded request is safe to retry on the database if the server dies: no fact is stored twice.
    """
    declared = BY_REQUEST[type(request)].terminal
    if declared.local_server == "store" and _may_be_private(settings, cast("StoreFact | StoreFacts", request)):
        return None  # the server would cache the private response in the shared database for retries
    if declared.local_server == "briefing":
        return structs.replace(request, max_tokens=cast("Recall", request).max_tokens or settings.recall_tokens)
    if declared.is_store and cast("StoreFact", request).detect_preference is None:
        from cortex.memory.ops.facts.preferences import detects_by_default  # only a store needs it

        return structs.replace(request, detect_preference=detects_by_default("cli", settings))
    if declared.local_server == "audit":
        return None if getattr(request, "paths", None) else request
    return request if declared.local_server else None


def _may_be_private(settings: Settings, request: StoreFact | StoreFacts) -> bool:
    if getattr(request, "private", False) or private_record.find_loss(settings):
        return True
    from cortex.memory.ops.private.personal import may_be_personal  # only a store needs it

    if may_be_personal(request, settings, "cli", get_default_project(settings, None)):
        return True
    facts = getattr(request, "facts", [request])
    return settings.private_db.exists() and any(fact.key or fact.replaces for fact in facts)


def has_foreign_vectors(settings: Settings) -> bool:
    """Check whether the stored vectors come from another embedder.

    `embed` would replace such vectors, and an import must not trigger that.
    """
    with closing(connect_reader(settings.db, busy_timeout_ms=settings.busy_timeout_ms)) as tx:
        return backlog.find_stored_embedder(tx) not in (None, choose.get_embedder_name(settings))
