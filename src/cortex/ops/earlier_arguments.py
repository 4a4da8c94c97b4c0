"""The arguments `fact_type` and `batch` of earlier versions, translated for MCP and REST."""

from contextlib import suppress
from typing import Any

import msgspec

from cortex.base import limits
from cortex.errors import Invalid, TooLarge
from cortex.ops.catalog import BY_REQUEST
from cortex.ops.facts.write import StoreFact, StoreFacts
from cortex.ops.operation import Operation

# A value takes far more memory than its JSON. A full batch has some 100,000.
TEXT_VALUES_MAX = 1 << 18


def translate_arguments(operation: Operation, given: dict[str, Any]) -> tuple[Operation, dict[str, Any]]:
    """The operation that is meant, and its arguments by today's names. Raises Invalid, TooLarge."""
    given = _rename_type(given, operation.request.__struct_fields__)
    if operation.request is StoreFacts and isinstance(given.get("facts"), list):
        return operation, given | {"facts": [_rename_in_fact(fact) for fact in given["facts"]]}
    if operation.request is not StoreFact or "batch" not in given:
        return operation, given
    shared = dict(given)
    facts = _take_batch(shared)
    if facts is None:
        return operation, shared
    if len(facts) > limits.BATCH_FACTS_MAX:
        raise TooLarge(f"the batch has {len(facts)} facts", f"give at most {limits.BATCH_FACTS_MAX}")
    if unknown := shared.keys() - StoreFact.__struct_fields__:
        raise Invalid(f"a fact has no field {min(unknown)[:60]!r}", "leave it out")
    of_batch = {"allow_secret": shared.pop("allow_secret")} if "allow_secret" in shared else {}
    return BY_REQUEST[StoreFacts], of_batch | {"facts": [_with_defaults(fact, shared) for fact in facts]}


def parse_json_text(name: str, text: str) -> Any:
    """The value of an argument that came as JSON in a text. Raises Invalid, TooLarge."""
    if sum(map(text.count, ",[{")) > TEXT_VALUES_MAX:
        raise TooLarge(f"{name} has more than {TEXT_VALUES_MAX} commas and brackets", "send less at a time")
    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise Invalid(f"{name} is text that is not JSON ({error})", "give JSON, with double quotes") from None
    except RecursionError:
        raise Invalid(f"{name} is nested too deeply", "flatten it") from None


def _rename_type(given: dict[str, Any], fields: tuple[str, ...]) -> dict[str, Any]:
    """`fact_type` is `type` where a fact is written, and `types` where facts are filtered."""
    name = "type" if "type" in fields else "types"
    if "fact_type" not in given or name not in fields:
        return given
    rest = dict(given)
    value = rest.pop("fact_type")
    if value in (None, ""):
        return rest
    value = [value] if name == "types" else value
    if rest.get(name) not in (None, "", [], value):
        raise Invalid(f"fact_type and {name} differ", f"give only {name}")
    return rest | {name: value}


def _rename_in_fact(fact: object) -> object:
    return _rename_type(fact, ("type",)) if isinstance(fact, dict) else fact


def _take_batch(given: dict[str, Any]) -> list[Any] | None:
    """Remove `batch` from the arguments, and `content` if it holds the batch. None: there is one plain fact."""
    batch = given.pop("batch")
    try:
        wanted = batch not in (None, "") and msgspec.convert(batch, bool, strict=False)
    except msgspec.ValidationError:
        raise Invalid("batch is neither true nor false", "give one of them, or leave it out") from None
    content = given.get("content")
    if wanted and isinstance(content, str) and content.lstrip().startswith(("[", "{")):
        with suppress(Invalid):  # an ordinary text, such as "[WIP] ..."
            parsed = parse_json_text("content", content)
            content = parsed if _holds_facts(parsed) else content
    if not wanted or not isinstance(content, list | dict):
        return None
    del given["content"]
    return content if isinstance(content, list) else [content]


def _holds_facts(parsed: object) -> bool:
    """Whether JSON is a list of texts or has objects with a `content`. Any other JSON is the text of one fact."""
    items = parsed if isinstance(parsed, list) else [parsed]
    return set(map(type, items)) == {str} or any(isinstance(item, dict) and "content" in item for item in items)


def _with_defaults(fact: object, shared: dict[str, Any]) -> object:
    """A fact of a batch, with the call's other arguments for what it does not say itself."""
    fact = {"content": fact} if isinstance(fact, str) else _rename_in_fact(fact)
    if not isinstance(fact, dict):
        return fact
    return shared | {name: value for name, value in fact.items() if value not in (None, "")}
