"""Translation of the legacy MCP and REST arguments `fact_type`, `batch` and `value`."""

from contextlib import suppress
from typing import Any

import msgspec

from cortex.base import limits
from cortex.dispatch.catalog import BY_REQUEST
from cortex.errors import Invalid, TooLarge
from cortex.memory.ops.facts.write import StoreFact, StoreFacts
from cortex.ops.operation import Operation
from cortex.trust.ops.votes.ballots import CastVote, CastVotes

# Limits the number of JSON values, because a decoded value takes far more memory than its text. A full batch has about
# 100,000.
TEXT_VALUES_MAX = 1 << 18


def translate_arguments(operation: Operation, arguments: dict[str, Any]) -> tuple[Operation, dict[str, Any]]:
    """Return the intended operation and its arguments under their current names. Raises Invalid or TooLarge."""
    if operation.request is CastVote:
        return operation, _rename_value(arguments)
    if operation.request is CastVotes and isinstance(arguments.get("votes"), list):
        votes = [_rename_value(vote) if isinstance(vote, dict) else vote for vote in arguments["votes"]]
        return operation, arguments | {"votes": votes}
    arguments = _rename_type(arguments, operation.request.__struct_fields__)
    if operation.request is StoreFacts and isinstance(arguments.get("facts"), list):
        return operation, arguments | {"facts": [_rename_in_fact(fact) for fact in arguments["facts"]]}
    if operation.request is not StoreFact or "batch" not in arguments:
        return operation, arguments
    shared = dict(arguments)
    facts = _take_batch(shared)
    if facts is None:
        return operation, shared
    if len(facts) > limits.BATCH_FACTS_MAX:
        raise TooLarge(f"the batch has {len(facts)} facts", f"send at most {limits.BATCH_FACTS_MAX}")
    if unknown := shared.keys() - StoreFact.__struct_fields__:
        raise Invalid(f"unknown fact field {min(unknown)[:60]!r}", "leave it out")
    of_batch = {name: shared.pop(name) for name in ("allow_secret", "private") if name in shared}
    return BY_REQUEST[StoreFacts], of_batch | {"facts": [_apply_defaults(fact, shared) for fact in facts]}


def parse_json_text(name: str, text: str) -> Any:
    """Decode an argument that arrived as a JSON string. Raises Invalid or TooLarge."""
    if sum(map(text.count, ",[{")) > TEXT_VALUES_MAX:
        raise TooLarge(f"{name} has more than {TEXT_VALUES_MAX} commas and brackets", "send less at a time")
    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise Invalid(f"{name} is not valid JSON ({error})", "pass JSON, with double quotes") from None
    except RecursionError:
        raise Invalid(f"{name} is nested too deeply", "flatten it") from None


def rename_argument(arguments: dict[str, Any], alias: str, name: str) -> dict[str, Any]:
    """Move the value of `alias` to `name`. Raises Invalid if both are set and differ."""
    rest = dict(arguments)
    value = rest.pop(alias, None)
    if value is None:
        return rest
    if rest.get(name) in (None, "", [], value):
        return rest | {name: value}
    if value in ("", []):
        return rest
    raise Invalid(f"{alias} and {name} have different values", f"pass only {name}")


def _rename_value(arguments: dict[str, Any]) -> dict[str, Any]:
    return rename_argument(arguments, "value", "vote")


def _rename_type(arguments: dict[str, Any], fields: tuple[str, ...]) -> dict[str, Any]:
    name = "type" if "type" in fields else "types"
    if "fact_type" not in arguments or name not in fields:
        return arguments
    value = arguments["fact_type"]
    if value in (None, ""):
        value = None
    elif name == "types":
        value = [value]
    return rename_argument(arguments | {"fact_type": value}, "fact_type", name)


def _rename_in_fact(fact: object) -> object:
    return _rename_type(fact, ("type",)) if isinstance(fact, dict) else fact


def _take_batch(arguments: dict[str, Any]) -> list[Any] | None:
    """Remove `batch` from the arguments, and also `content` if it holds the batch.

    Return the facts of the batch, or None for a single fact.
    """
    batch = arguments.pop("batch")
    try:
        is_batch = batch not in (None, "") and msgspec.convert(batch, bool, strict=False)
    except msgspec.ValidationError:
        raise Invalid("batch must be true or false", "correct it, or leave it out") from None
    content = arguments.get("content")
    if is_batch and isinstance(content, str) and content.lstrip().startswith(("[", "{")):
        with suppress(Invalid):  # an ordinary text, such as "[WIP] ..."
            parsed = parse_json_text("content", content)
            content = parsed if _is_fact_batch(parsed) else content
    if not is_batch or not isinstance(content, list | dict):
        return None
    del arguments["content"]
    return content if isinstance(content, list) else [content]


def _is_fact_batch(parsed: object) -> bool:
    """Check whether `parsed` is a list of strings or of objects with `content`. Other JSON is a single fact's text."""
    items = parsed if isinstance(parsed, list) else [parsed]
    return set(map(type, items)) == {str} or any(isinstance(item, dict) and "content" in item for item in items)


def _apply_defaults(fact: object, shared: dict[str, Any]) -> object:
    fact = {"content": fact} if isinstance(fact, str) else _rename_in_fact(fact)
    if not isinstance(fact, dict):
        return fact
    return shared | {name: value for name, value in fact.items() if value not in (None, "")}
