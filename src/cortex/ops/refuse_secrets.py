"""What facts may not hold: secrets, and personal data where a setting refuses it. Looked for before they are stored."""

import asyncio
from collections.abc import Callable, Collection, Iterator
from functools import lru_cache
from operator import attrgetter
from typing import TYPE_CHECKING, Annotated, ParamSpec, TypeVar

from msgspec import Meta, Struct, json, structs

from cortex.base import limits
from cortex.base.sensitive import credentials, personal
from cortex.base.sensitive.match import Match, describe_place
from cortex.errors import Sensitive
from cortex.memory.model import Fact, RevisionContent
from cortex.ops.context import Context

if TYPE_CHECKING:
    from cortex.importers import Item

P = ParamSpec("P")
T = TypeVar("T")

AllowSecret = Annotated[bool, Meta(description="Store it though it holds what looks like a secret.")]

# What is said to people and programs alone: whether a secret may stay is not for a model to decide.
TO_ALLOW = "; if it is none, or may stay, `allow_secret` (`--allow-secret`) stores it as it is"

_INSTEAD = f"leave it out and say where it is kept instead{TO_ALLOW}"

_TEXTS = ("content", "meta", "source", "key", "thread", "tags", "type")
_get_texts = attrgetter(*_TEXTS)
# The tags and the type of most facts.
_DEFAULT_TEXTS = ("[]", "knowledge")
_SECRET_CHARS_MIN = 7  # `密码` and five digits: in a shorter text none could be known


def texts(of: "RevisionContent | Fact | Item") -> Iterator[tuple[str, str]]:
    """What is looked through of a fact, by name: lists and objects as JSON."""
    for name in _TEXTS:
        given = getattr(of, name)
        if given is not None:
            yield name, given if isinstance(given, str) else json.encode(given).decode()


def check_secrets(
    ctx: Context, new: RevisionContent, *, allow_secret: bool, given: Collection[str] = _TEXTS
) -> RevisionContent:
    """The fact, with what it has of personal data in the texts that were `given`, by kind and place.

    Raises Sensitive for a secret unless it is allowed, also in the names of the project and of who stores it; and for
    personal data where `store.personal` refuses it.
    """
    told: list[str] = []
    for name, text in zip(_TEXTS, _get_texts(new), strict=True):
        if text is None or text in _DEFAULT_TEXTS or name not in given:
            continue
        if not allow_secret:
            refuse_secret(name, text, _INSTEAD)
        if found := personal.find(text):
            told += [f"{name}: {_named(text, one)}" for one in found]
    if not allow_secret:
        _check_name("project's name", new.project)
        _check_name("agent's name", ctx.caller.actor)
    if told and ctx.settings.store_personal == "refuse":
        raise Sensitive(
            f"it holds personal data: {told[0]}{_more(len(told))}", "leave it out: `store.personal` refuses such facts"
        )
    return structs.replace(new, personal=tuple(told)) if told else new


def check_reason(reason: str | None, *, allow_secret: bool) -> None:
    """Raise Sensitive where the reason of a vote holds a secret, unless it is allowed."""
    if reason is not None and not allow_secret:
        refuse_secret("reason", reason, _INSTEAD)


def check_agent(name: str) -> None:
    """Raise Sensitive where the name of a new agent holds a secret: it would stand in the votes log for ever."""
    refuse_secret("agent's name", name, "take another name")


def holds_secret(text: str) -> bool:
    """Whether there is a secret in a text."""
    return bool(_secrets(text))


def _secrets(text: str) -> tuple[Match, ...]:
    return credentials.find(text) if len(text) >= _SECRET_CHARS_MIN else ()


@lru_cache(limits.CLEAN_NAMES_MAX)
def _check_name(name: str, text: str) -> None:
    """As `refuse_secret`, for the same few that come with every fact: those without one are remembered."""
    refuse_secret(name, text, _INSTEAD)


def refuse_secret(name: str, text: str, hint: str) -> None:
    """Raise Sensitive where a text holds a secret, which is never repeated."""
    if secrets := _secrets(text):
        found = f"{_named(text, secrets[0])}{_more(len(secrets))}"
        raise Sensitive(f"the {name} holds what looks like a secret: {found}", hint)


async def in_thread_if_long(request: Struct, decide: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """What `decide` gives, which looks through a request: in a thread where that is long, so that nobody waits."""
    if _is_long(request):
        return await asyncio.to_thread(decide, *args, **kwargs)
    return decide(*args, **kwargs)


def _is_long(request: Struct) -> bool:
    try:
        return len(json.encode(request, enc_hook=str)) > limits.SCREENED_AT_ONCE_BYTES
    except UnicodeEncodeError:
        return True  # `decide` refuses it, after who knows how much


def _named(text: str, found: Match) -> str:
    return f"{found.kind} at {describe_place(text, found)}"


def _more(count: int) -> str:
    return f", and {count - 1} more" if count > 1 else ""
