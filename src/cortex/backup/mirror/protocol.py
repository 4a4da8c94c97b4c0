"""What the embedded engine and a server have in common: how values are bound and how answers are read."""

from array import array
from collections.abc import Mapping
from typing import Any, Protocol

import msgspec
from surrealdb import RecordID

from cortex.backup.mirror.records import RecordKey
from cortex.errors import Invalid, Unavailable

# SurrealDB refuses values that are nested much deeper, and one such `meta` would stop the mirror for good.
NESTING_MAX = 20
_INTEGERS = range(-(2**63), 2**63)


class SurrealConnection(Protocol):
    """An open SurrealDB, with namespace and database selected."""

    def query(self, text: str, parameters: Mapping[str, Any], *, repeatable: bool = True) -> list[Any]:
        """The result of each statement. Unless it is `repeatable`, a query is sent at most once."""

    def close(self) -> None:
        """Release its files or sockets."""


def bind_value(value: Any, depth: int = 0) -> Any:
    """A value as SurrealDB can hold it. It would accept a NUL and then fail to read it, and wrap a large integer."""
    match value:
        case str():
            return value.replace("\0", "\ufffd")
        case bytes():
            return array("b", value).tolist()
        case RecordKey():
            return RecordID(value.table, bind_value(value.id))
        case dict() | list() if depth > NESTING_MAX:
            return msgspec.json.encode(value).decode()
        case dict():
            return {bind_value(name): bind_value(item, depth + 1) for name, item in value.items()}
        case list() | tuple():
            return [bind_value(item, depth + 1) for item in value]
    return str(value) if isinstance(value, int) and value not in _INTEGERS else value


def read_results(statements: list[dict[str, Any]]) -> list[Any]:
    """The results in the answer to a query. Raises Unavailable for a failure that may pass, else Invalid."""
    if errors := [str(statement["result"]) for statement in statements if statement["status"] != "OK"]:
        # The other statements of a failed transaction only say that they did not run.
        cause = next((error for error in errors if not error.endswith("failed transaction")), errors[0])
        raise (Unavailable if "can be retried" in cause else Invalid)(f"SurrealDB refused the query: {cause}")
    return [statement["result"] for statement in statements]
