"""The base class of responses and their parts."""

from typing import Any

import msgspec


class Result(msgspec.Struct, frozen=True):
    """A value that an operation returns."""

    def to_dict(self) -> dict[str, Any]:
        """Return a deep copy as plain data for `json.dumps`, with the same fields as the REST API."""
        from cortex.base.request_base import encode_custom  # imported late: hooks do not need it

        fields: dict[str, Any] = msgspec.to_builtins(self, enc_hook=encode_custom, str_keys=True)
        return fields
