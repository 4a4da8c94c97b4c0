"""Redaction of advice that is meant for people only: using the admin key, allowing a secret, joining projects.

A model with a shell could run any command that a response names, and so could vouch for itself.
"""

import re

from msgspec import Struct, structs

from cortex.errors import CortexError
from cortex.memory.ops.facts.read import FactView
from cortex.memory.projects import projects
from cortex.ops import refuse_secrets
from cortex.settings import Settings
from cortex.trust.ops.votes.ballots import CountedVote, CountedVotes
from cortex.trust.ops.votes.fact_votes import FactVotes, ShownVote
from cortex.trust.votes import standing

# The commands that need the admin key.
_COMMANDS = re.compile(r"`cortex (?:agent|admin|resolve|vote-ledger (?:init|policy|confirm-clock|accept))\b")
_LOG = "[0-9a-f]{16}-[0-9a-f]{16}"


def redact_response(result: Struct) -> Struct:
    """Replace the commands for vouching in a response with a note that a person can do it."""
    match result:
        case CountedVote():
            return _redact_vote(result)
        case CountedVotes():
            return structs.replace(result, votes=[_redact_vote(vote) for vote in result.votes])
        case FactVotes() | FactView():
            return structs.replace(result, votes=[_redact_vote(vote) for vote in result.votes])
        case _:
            return result


def _redact_vote[V: (CountedVote, ShownVote)](vote: V) -> V:
    if vote.why_zero is None:
        return vote
    return structs.replace(vote, why_zero=vote.why_zero.replace(standing.VOUCHING, "a person can vouch for it"))


def redact_error(failure: CortexError, settings: Settings) -> CortexError:
    key_path = re.escape(str(settings.home / "admin")) + rf"[/\\]{_LOG}\.key"
    if settings.admin_key is not None:
        key_path += f"|{re.escape(str(settings.admin_key))}"
    # Related files, such as an older key, have the same prefix.
    key = re.compile(rf"(?:{key_path})[.\w]*")
    failure.message = key.sub("the file of the admin key", failure.message)
    failure.hint = key.sub("the file of the admin key", failure.hint)
    for words in (refuse_secrets.TO_ALLOW, projects.TO_JOIN):
        failure.hint = failure.hint.replace(words, "")
    if _COMMANDS.search(failure.hint):
        failure.hint = "ask a person: this needs a command that models must not run"
    return failure
