"""A notice for a model that may have guessed a project's name, such as "shop" for "ana/shop"."""

from msgspec import Struct

from cortex.mcp.arguments import MCP_ASKED_TOKENS_MIN
from cortex.memory.model import StoredFact
from cortex.memory.recall.briefings import Briefing
from cortex.ops.search.search import SearchResult
from cortex.settings.project_detection import USER

_ADVICE = "If its name was a guess, leave `project` out to use the current one."


def describe_named_project(request: Struct, response: Struct) -> str | None:
    """Return the notice if the request's project is new or returned no facts, and the budget has room for it."""
    budget = getattr(request, "max_tokens", None) or MCP_ASKED_TOKENS_MIN
    if getattr(request, "project", None) in (None, USER) or budget < MCP_ASKED_TOKENS_MIN:
        return None
    match response:
        case StoredFact(new_project=True):
            return f"That project is new. {_ADVICE}"
        case SearchResult():
            projects = {hit.fact.project for hit in response.hits}
        case Briefing():
            projects = {fact.project for fact in response.facts}
        case _:
            return None
    return f"Nothing came from the project you named. {_ADVICE}" if projects <= {USER} else None
