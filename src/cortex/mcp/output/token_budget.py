"""The last changes to a result: redaction of advice for people, and truncation to the token budget."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import msgspec
from msgspec import Struct, structs

from cortex.base import token_count
from cortex.errors import CortexError
from cortex.memory.facts.shortening import shorten_text
from cortex.memory.ops.facts.read import FactView
from cortex.memory.projects import projects
from cortex.ops import refuse_secrets
from cortex.settings import Settings
from cortex.trust.ops.votes.ballots import CountedVote, CountedVotes
from cortex.trust.ops.votes.fact_votes import FactVotes, ShownVote
from cortex.trust.votes import standing

MCP_ABRIDGED_CHARS_MIN = 256

_MARK = "…"
# A token covers at most this many characters: four letters and the space after them.
_CHARS_PER_TOKEN_MAX = 5

# The commands that need the admin key.
_COMMANDS = re.compile(r"`cortex (?:agent|admin|resolve|vote-ledger (?:init|policy|confirm-clock|accept))\b")
_LOG = "[0-9a-f]{16}-[0-9a-f]{16}"


@dataclass(frozen=True)
class TruncatedResponse:
    """A response that fits. `shortened` has the name, new length and original length of each truncated list."""

    response: Struct
    abridged: bool = False
    shortened: tuple[tuple[str, int, int], ...] = ()

    @property
    def is_complete(self) -> bool:
        return not self.abridged and not self.shortened


def is_within_budget(text: str, max_tokens: int) -> bool:
    if len(text) <= max_tokens:
        return True
    return len(text) <= _CHARS_PER_TOKEN_MAX * (max_tokens + 1) and token_count.count(text) <= max_tokens


def fit(response: Struct, fits: Callable[[Struct], bool], max_tokens: int) -> TruncatedResponse:
    """Truncate `response` until `fits` accepts it. If nothing fits, return its shortest form."""
    if fits(response):
        return TruncatedResponse(response)
    smaller = response
    for chars in _list_text_limits(max_tokens):
        smaller = _abridge_nested(response, chars)
        if fits(smaller):
            return TruncatedResponse(smaller, abridged=True)
    abridged = msgspec.to_builtins(smaller) != msgspec.to_builtins(response)
    shortened: list[tuple[str, int, int]] = []
    for name in _find_lists(smaller):
        length = len(getattr(smaller, name))
        smaller = _shorten_list(smaller, name, fits)
        shortened.append((name, len(getattr(smaller, name)), length))
        if fits(smaller):
            return TruncatedResponse(smaller, abridged=abridged, shortened=tuple(shortened))
    for chars in _list_text_limits(max_tokens):
        cut = structs.replace(smaller, **{name: _abridge(value, chars) for name, value in _iter_fields(smaller)})
        if fits(cut):
            break
    return TruncatedResponse(cut, abridged=True, shortened=tuple(shortened))


def _list_text_limits(max_tokens: int) -> Iterator[int]:
    chars = max(_CHARS_PER_TOKEN_MAX * max_tokens, MCP_ABRIDGED_CHARS_MIN)
    while chars > MCP_ABRIDGED_CHARS_MIN:
        yield chars
        chars //= 2
    yield MCP_ABRIDGED_CHARS_MIN


def _abridge_nested(response: Struct, chars: int) -> Struct:
    """Cut the texts of nested values to `chars`, and leave the top-level texts unchanged."""
    inner = {
        name: _abridge(value, chars) for name, value in _iter_fields(response) if not isinstance(value, str | dict)
    }
    return structs.replace(response, **inner)


def _abridge(value: Any, chars: int) -> Any:
    if isinstance(value, str):
        return shorten_text(value, chars + len(_MARK))
    if isinstance(value, Struct):
        return structs.replace(value, **{name: _abridge(part, chars) for name, part in _iter_fields(value)})
    if isinstance(value, dict):
        return value if len(msgspec.json.encode(value)) <= chars else {}
    if isinstance(value, list) and any(isinstance(part, Struct) for part in value):
        return [_abridge(part, chars) for part in value]
    if isinstance(value, list):
        return _take_first(value, chars)
    return value


def _take_first(values: list[Any], chars: int) -> list[Any]:
    first: list[Any] = []
    for value in values:
        chars -= len(str(value)) + 4
        if chars < 0:
            break
        first.append(value)
    return first


def _shorten_list(response: Struct, name: str, fits: Callable[[Struct], bool]) -> Struct:
    items = getattr(response, name)
    low = 0
    high = len(items)
    while low < high:
        middle = (low + high + 1) // 2
        if fits(structs.replace(response, **{name: items[:middle]})):
            low = middle
        else:
            high = middle - 1
    return structs.replace(response, **{name: items[:low]})


def _find_lists(response: Struct) -> list[str]:
    sizes = {
        name: len(msgspec.json.encode(value))
        for name, value in _iter_fields(response)
        if isinstance(value, list) and any(isinstance(item, Struct) for item in value)
    }
    return sorted(sizes, key=lambda name: -sizes[name])


def _iter_fields(value: Struct) -> Iterator[tuple[str, Any]]:
    return ((name, getattr(value, name)) for name in value.__struct_fields__)


# Redaction of advice that is meant for people only: using the admin key, allowing a secret, joining projects. A model
# with a shell could run any command that a response names, and so could vouch for itself.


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
