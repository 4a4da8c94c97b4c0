"""Parameter binding and result parsing, shared by the embedded engine and the server client."""

from array import array
from collections.abc import Mapping
from typing import Any, Protocol

import msgspec
from surrealdb import RecordID

from cortex.backup.mirror.records import RecordKey
from cortex.errors import Invalid, Unavailable

# SurrealDB rejects values nested much deeper than this, so one such `meta` would block the mirror permanently.
NESTING_MAX = 20
_INTEGERS = range(-(2**63), 2**63)


class SurrealConnection(Protocol):
    """An open SurrealDB, with namespace and database selected."""

    def query(self, text: str, parameters: Mapping[str, Any], *, repeatable: bool = True) -> list[Any]:
        """Return the result of each statement. A query that is not `repeatable` is sent at most once."""

    def close(self) -> None:
        """Release the connection's files or sockets."""


def bind_value(value: Any, depth: int = 0) -> Any:
    """Convert a value to one that SurrealDB can store.

    SurrealDB accepts a NUL character but then cannot read it back, and it wraps integers that exceed 64 bits.
    """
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


def read_response(response: dict[str, Any]) -> Any:
    """Return the result of an RPC request. Raises Invalid if it was refused."""
    if "error" in response:
        raise Invalid(f"SurrealDB refused the request: {response['error']['message']}")
    return response.get("result")


def read_results(statements: list[dict[str, Any]]) -> list[Any]:
    """Return each statement's result. Raises Unavailable for a transient failure and Invalid for any other."""
    if errors := [str(statement["result"]) for statement in statements if statement["status"] != "OK"]:
        # Find the real cause: the other statements of a failed transaction only report that they did not run.
        cause = next((error for error in errors if not error.endswith("failed transaction")), errors[0])
        raise (Unavailable if "can be retried" in cause else Invalid)(f"SurrealDB refused the query: {cause}")
    return [statement["result"] for statement in statements]
