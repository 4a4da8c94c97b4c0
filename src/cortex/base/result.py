"""The base class of responses and their parts."""

from typing import TYPE_CHECKING, Annotated, Any

import msgspec

Incomplete = Annotated[bool, msgspec.Meta(description="True if facts may be missing. `notes` says why.")]
Doubts = Annotated[list[str], msgspec.Meta(description="Why briefings may leave it out, such as `disputed`.")]


class Result(msgspec.Struct, frozen=True):
    """A value that an operation returns."""

    def to_dict(self) -> dict[str, Any]:
        """Return a deep copy as plain data for `json.dumps`, with the same fields as the REST API."""
        from cortex.base.request_base import encode_custom  # imported late: hooks do not need it

        fields: dict[str, Any] = msgspec.to_builtins(self, enc_hook=encode_custom, str_keys=True)
        return fields

    if not TYPE_CHECKING:  # hidden from type checkers, so that they still report the mistake

        def __getitem__(self, key: object) -> Any:
            """Explain `result["name"]`, `dict(result)` and a loop over a result."""
            fields = ", ".join(self.__struct_fields__)
            raise TypeError(f"{type(self).__name__} is not a dictionary or list; use to_dict() or a field: {fields}")
