"""Checks that keep secrets, and optionally personal data, out of stored facts."""

import asyncio
from collections.abc import Callable, Collection, Iterator
from functools import lru_cache
from operator import attrgetter
from typing import TYPE_CHECKING, Annotated

from msgspec import Meta, Struct, json, structs

from cortex.base import limits
from cortex.base.sensitive import credentials, personal, private_tags
from cortex.base.sensitive.match import Locate, Match, describe_place
from cortex.errors import Sensitive
from cortex.memory.model import Fact, RevisionContent
from cortex.ops.context import Context

if TYPE_CHECKING:
    from cortex.documents.formats.items import Item


AllowSecret = Annotated[bool, Meta(description="Store it even if it appears to contain a secret.")]

# This part of a hint is hidden from models, because they must not decide whether a secret may be stored.
# The MCP server matches this exact text, also in errors from servers of other versions.
TO_ALLOW = "; to store it anyway, pass `allow_secret` (`--allow-secret`)"

_SECRET_HINT = f"leave the secret out and say where it is stored instead{TO_ALLOW}"

_TEXTS = ("content", "meta", "source", "key", "thread", "tags", "type")
_get_texts = attrgetter(*_TEXTS)
# The default tags and type, which need no scan.
_DEFAULT_TEXTS = ("[]", "knowledge")
_SECRET_CHARS_MIN = 7  # the shortest detectable secret: `密码` and five digits


def texts(fact: RevisionContent | Fact | Item) -> Iterator[tuple[str, str]]:
    """Yield the name and text of each field to scan. Lists and objects are encoded as JSON."""
    for name in _TEXTS:
        value = getattr(fact, name)
        if value is not None:
            yield name, value if isinstance(value, str) else json.encode(value).decode()


def check_secrets(
    ctx: Context,
    new: RevisionContent,
    *,
    allow_secret: bool,
    names: Collection[str] = _TEXTS,
    locate: Locate = describe_place,
) -> RevisionContent:
    """Scan the fields listed in `names`, and return the fact annotated with the personal data found.

    Raises Sensitive for a secret unless `allow_secret` is set. The project and agent names are scanned too. If
    `store.personal` is "refuse", personal data also raises Sensitive.
    """
    findings: list[str] = []
    for name, text in zip(_TEXTS, _get_texts(new), strict=True):
        if text is None or text in _DEFAULT_TEXTS or name not in names:
            continue
        if not allow_secret and _find_secrets(text):
            _check_field(new, name, text, locate)
        if not allow_secret and "<" in text and not ctx.settings.is_private_file:
            _check_private_tags(new, name, text, locate)
        if matches := personal.find(text):
            findings += [f"{name}: {_describe_match(text, one)}" for one in matches]
    if not allow_secret:
        check_identifier("project's name", new.project, _SECRET_HINT)
        _check_actor(ctx.caller.actor)
    if findings and ctx.settings.store_personal == "refuse":
        raise Sensitive(
            f"the fact contains personal data: {findings[0]}{_format_more(len(findings))}",
            "leave it out: `store.personal` refuses such facts",
        )
    return structs.replace(new, personal=tuple(findings)) if findings else new


def _check_field(new: RevisionContent, name: str, text: str, locate: Locate) -> None:
    from cortex.memory.facts import fact_secrets  # imported late: few texts have anything that looks like a secret

    in_application = fact_secrets.is_application_data(new.project, new.type, new.thread)
    secrets = fact_secrets.find_secrets(name, text, in_application=in_application)
    _refuse_matches(name, text, secrets, _SECRET_HINT, locate)


def _check_private_tags(new: RevisionContent, name: str, text: str, locate: Locate) -> None:
    from cortex.memory.facts import fact_secrets  # imported late: few texts have a tag

    if not fact_secrets.is_application_data(new.project, new.type, new.thread):
        hint = f"leave it out, or store the fact with `private`{TO_ALLOW}"
        _refuse_matches(name, text, private_tags.find(text), hint, locate)


def check_reason(reason: str | None, *, allow_secret: bool) -> None:
    if reason is not None and not allow_secret:
        refuse_secret("reason", reason, _SECRET_HINT)
        _refuse_matches("reason", reason, private_tags.find(reason), f"leave it out{TO_ALLOW}")


def check_agent(name: str) -> None:
    """Raise Sensitive if a new agent's name contains a secret. The name would stay in the vote ledger forever."""
    refuse_secret("agent's name", name, "choose another name")


def holds_secret(text: str) -> bool:
    return bool(_find_secrets(text))


def _find_secrets(text: str) -> tuple[Match, ...]:
    return credentials.find(text) if len(text) >= _SECRET_CHARS_MIN else ()


@lru_cache(limits.CLEAN_NAMES_MAX)
def check_identifier(name: str, text: str, hint: str) -> None:
    """Raise Sensitive if an identifier contains a recognisable credential. It may look random."""
    _refuse_matches(name, text, credentials.find_recognisable(text), hint)


@lru_cache(limits.CLEAN_NAMES_MAX)
def _check_actor(actor: str) -> None:
    """Call `refuse_secret` with a cache, because the same few names come with every fact."""
    refuse_secret("agent's name", actor, _SECRET_HINT)


def refuse_secret(name: str, text: str, hint: str) -> None:
    """Raise Sensitive if a text contains a secret. The error never quotes the secret."""
    _refuse_matches(name, text, _find_secrets(text), hint)


def _refuse_matches(
    name: str, text: str, secrets: tuple[Match, ...], hint: str, locate: Locate = describe_place
) -> None:
    if secrets:
        location = f"{secrets[0].kind} at {locate(text, secrets[0])}{_format_more(len(secrets))}"
        raise Sensitive(f"the {name} appears to contain a secret: {location}", hint)


async def in_thread_if_long[**P, T](request: Struct, decide: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call `decide`, which scans the request. For a long request, use a thread to avoid blocking the event loop."""
    if _is_long(request):
        return await asyncio.to_thread(decide, *args, **kwargs)
    return decide(*args, **kwargs)


def _is_long(request: Struct) -> bool:
    try:
        return len(json.encode(request, enc_hook=str)) > limits.SCREENED_AT_ONCE_BYTES
    except UnicodeEncodeError:
        return True  # The size is unknown. `decide` will reject the request.


def _describe_match(text: str, match: Match) -> str:
    return f"{match.kind} at {describe_place(text, match)}"


def _format_more(count: int) -> str:
    return f", and {count - 1} more" if count > 1 else ""
