"""The author, scope and text of a fact on every page. A server hides the prompts in the text."""

from cortex.documents.stored import team
from cortex.memory.facts import lookup
from cortex.memory.gate import scopes
from cortex.memory.gate.browsing import find_file
from cortex.memory.model import Fact
from cortex.server.dashboard.request import PageRequest
from cortex.sessions.kept import kept_sessions, session_turns, turns
from cortex.sessions.ops.activity.model import ToldFact


def name_author(fact: Fact) -> str:
    """Return the author as lists name them. Only a list's `actor` credits git, because ballots need the ledger's."""
    author = team.find_author(fact.content, fact.meta)
    if labels := lookup.read_publisher_labels(fact.project, fact.meta):
        return f"{author or labels.get('author')} via subscription"
    return author or fact.actor


def is_revised(fact: Fact, now: str) -> bool:
    """Check whether a fact changed after its date. Turns, imports and replacements add revisions that do not count."""
    if fact.revision == 1 or (fact.valid_until is not None and fact.valid_until <= now):
        return False
    return not kept_sessions.is_saved_session(fact.type, fact.key) and find_file(fact) is None


def is_turn(fact: Fact) -> bool:
    return fact.type == turns.TYPE


def describe_scope(fact: Fact) -> str:
    return scopes.describe_scope(fact) or "applies everywhere"


def hide_prompts[F: Fact](request: PageRequest, fact: F) -> F:
    """Remove the user's words from a saved session on a server. Those from other machines may have some."""
    return fact if request.is_local else session_turns.hide_prompts(fact)


def hide_all_prompts[F: Fact](request: PageRequest, facts: list[F]) -> list[F]:
    return [hide_prompts(request, fact) for fact in facts]


def read_told_text(request: PageRequest, fact: ToldFact) -> str:
    """Do the same for a fact from the activity record, which has no fact key."""
    if request.is_local or fact.type != kept_sessions.TYPE:
        return fact.content
    return kept_sessions.hide_prompts(fact.content)


def read_session_title(request: PageRequest, episode: ToldFact | None) -> str:
    return "" if episode is None else kept_sessions.read_title(read_told_text(request, episode))
