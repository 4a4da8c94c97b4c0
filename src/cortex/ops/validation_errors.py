"""Readable errors for invalid request data. Each names the field, its value and the accepted values."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from difflib import get_close_matches

import msgspec
from msgspec import inspect

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.errors import CortexError, Invalid, TooLarge
from cortex.ops.operation import Operation
from cortex.settings import value_types

_PLACE = re.compile(r" - at (`key` in )?`\$((?:\.\w+|\[(?:\d+|\.\.\.)\])*)`\Z")
_STEP = re.compile(r"\.(\w+)|\[(\d+|\.\.\.)\]")
_LISTS = (inspect.ListType, inspect.SetType, inspect.FrozenSetType, inspect.VarTupleType)
_UNKNOWN = "Object contains unknown field "
# A placeholder for a key or value inside a mapping, which msgspec's error path does not identify.
# It also hides the value of a confidential field.
_UNSEEN = object()
_SHOWN_CHARS = 60

_NAMES = {
    "int": "a whole number",
    "float": "a number",
    "str": "text",
    "bool": "true or false",
    "array": "a list",
    "object": "an object",
    "datetime": times.ACCEPTED_FORMS,
    "null": "null",
}
_BOUNDS = {"<=": "at most", ">=": "at least", "<": "less than", ">": "more than"}
_PARTS = {"str": "character", "array": "item", "object": "entry"}


@dataclass(frozen=True)
class _Place:
    """A location in a request: its name, value, and accepted types and format. `caller` names the operation."""

    caller: str
    name: str
    value: object
    types: tuple[inspect.Type, ...]
    accepted: str = ""

    @property
    def fields(self) -> list[inspect.Field]:
        return [field for kind in self.types if isinstance(kind, inspect.StructType) for field in kind.fields]

    @property
    def unknown_fields(self) -> list[str]:
        known = {field.encode_name for field in self.fields}
        return [str(name) for name in self.value if name not in known] if isinstance(self.value, dict) else []

    @property
    def subject(self) -> str:
        """The name of the object that these fields belong to: the operation, or an object nested in its request."""
        return self.name or self.caller

    def __str__(self) -> str:
        return self.name or "the request"


def explain(operation: Operation, data: object, error: msgspec.ValidationError, caller: str) -> CortexError:
    """Convert a msgspec error about `data` to a Cortex error. `caller` is the operation's name in the interface."""
    return explain_request(operation.request, data, error, caller)


def is_unknown_field(error: msgspec.ValidationError) -> bool:
    return str(error).startswith(_UNKNOWN)


def explain_request(kind: type, data: object, error: msgspec.ValidationError, caller: str) -> CortexError:
    message = str(error)
    matched = _PLACE.search(message)
    place = root = _Place(caller, "", data, _unwrap_type(inspect.type_info(kind)))
    for attribute, index in _STEP.findall(matched[2] if matched else ""):
        place = _enter_field(place, attribute) if attribute else _enter_item(place, index)
    if not place.types or (is_unknown_field(error) and not place.unknown_fields):
        place = root  # An unknown field's name may look like a path.
    if matched and matched[1]:
        place = _Place(caller, f"a key of {place}", _UNSEEN, ())
    reader = error.__cause__
    if reader is not None and isinstance(cause := reader.__cause__, CortexError):
        return type(cause)(f"{place}: {cause.message}", cause.hint)
    text = message[: matched.start()] if matched else message
    for pattern, explain_form in _FORMS:
        if form := pattern.match(text):
            return explain_form(place, form)
    return Invalid(f"{place} cannot be {_format_value(place.value)}", text[:1].lower() + text[1:])


def _enter_field(place: _Place, name: str) -> _Place:
    value = place.value.get(name, _UNSEEN) if isinstance(place.value, dict) else _UNSEEN
    declared = [field.type for field in place.fields if field.encode_name == name]
    if any(isinstance(kind, inspect.Metadata) and "confidential" in (kind.extra or {}) for kind in declared):
        value = _UNSEEN
    types = tuple(kind for each in declared for kind in _unwrap_type(each))
    form = next(filter(None, map(_describe_format, declared)), "")
    return _Place(place.caller, f"{place.name}.{name}" if place.name else name, value, types, form)


def _enter_item(place: _Place, index: str) -> _Place:
    value: object = _UNSEEN
    types: tuple[inspect.Type, ...] = ()
    form = ""
    if index != "..." and isinstance(place.value, list | tuple) and int(index) < len(place.value):
        value = place.value[int(index)]
    for kind in place.types:
        inner = kind.item_type if isinstance(kind, _LISTS) else getattr(kind, "value_type", None)
        types += _unwrap_type(inner) if inner is not None else ()
        form = form or (_describe_format(inner) if inner is not None else "")
    return _Place(place.caller, f"{place.name}[{index}]", value, types, form)


def _unwrap_type(kind: inspect.Type) -> tuple[inspect.Type, ...]:
    if isinstance(kind, inspect.Metadata):
        return _unwrap_type(kind.type)
    if isinstance(kind, inspect.UnionType):
        return tuple(plain for part in kind.types for plain in _unwrap_type(part))
    return (kind,)


def _describe_format(kind: inspect.Type) -> str:
    """Return the description of a string's format. `fields.pattern` stores it along with the pattern."""
    if isinstance(kind, inspect.Metadata):
        return str((kind.extra or {}).get("form", "")) or _describe_format(kind.type)
    if isinstance(kind, inspect.UnionType):
        return next(filter(None, map(_describe_format, kind.types)), "")
    return ""


def _explain_unknown_field(place: _Place, _form: re.Match[str]) -> CortexError:
    known = [field.encode_name for field in place.fields]
    name = next(iter(place.unknown_fields), "")
    near = get_close_matches(name[:_SHOWN_CHARS], known, 1)
    hint = f"did you mean {near[0]}?" if near else f"it takes {', '.join(known) or 'nothing'}"
    return Invalid(f"{place.subject} has no field {name[:_SHOWN_CHARS]!r}", hint)


def _explain_missing_field(place: _Place, form: re.Match[str]) -> CortexError:
    needed = ", ".join(field.encode_name for field in place.fields if field.required)
    return Invalid(f"{place.name}.{form[1]} is missing".removeprefix("."), f"{place.subject} needs {needed}")


def _explain_range(place: _Place, form: re.Match[str]) -> CortexError:
    return Invalid(
        f"{place} cannot be {_format_value(place.value)}", f"use {_BOUNDS[form[1]]} {form[2].removesuffix('.0')}"
    )


def _explain_length(place: _Place, form: re.Match[str]) -> CortexError:
    part = _PARTS[form[1]]
    is_too_long = form[2] == "<="
    size = len(place.value) if isinstance(place.value, str | list | tuple | dict) else None
    hint = f"use {_BOUNDS[form[2]]} {_format_count(int(form[3]), part)}"
    state = "the wrong length" if size is None else "empty" if size == 0 else ""
    message = f"{place} is {state}" if state else f"{place} has {_format_count(size or 0, part)}"
    return TooLarge(message, hint) if is_too_long else Invalid(message, hint)


def _explain_format(place: _Place, _form: re.Match[str]) -> CortexError:
    return Invalid(
        f"{place} cannot be {_format_value(place.value)}", f"use {place.accepted or 'the documented format'}"
    )


def _explain_type(place: _Place, form: re.Match[str]) -> CortexError:
    if any(isinstance(kind, inspect.LiteralType) for kind in place.types):
        return _explain_choice(place, form)
    expected = [_NAMES.get(name, name) for name in form[1].split(" | ") if name != "null"]
    actual = f"the text {_format_value(place.value)}" if isinstance(place.value, str) else _format_value(place.value)
    return Invalid(f"{place} cannot be {actual}", f"use {' or '.join(expected)}")


def _explain_choice(place: _Place, _form: re.Match[str]) -> CortexError:
    choices = [value for kind in place.types if isinstance(kind, inspect.LiteralType) for value in kind.values]
    return Invalid(f"{place} cannot be {_format_value(place.value)}", f"use one of {', '.join(map(str, choices))}")


def _format_value(value: object) -> str:
    if value is _UNSEEN:
        return "this value"
    if isinstance(value, dict):
        return "an object"
    if value is None or isinstance(value, bool):
        return msgspec.json.encode(value).decode()
    return value_types.describe_value(value)


def _format_count(count: int, part: str) -> str:
    return format_count(count, part, "entries" if part == "entry" else None)


# Patterns for msgspec's messages, without the trailing path.
_FORMS: tuple[tuple[re.Pattern[str], Callable[[_Place, re.Match[str]], CortexError]], ...] = (
    (re.compile(_UNKNOWN), _explain_unknown_field),
    (re.compile(r"Object missing required field `(\w+)`"), _explain_missing_field),
    (re.compile(r"Expected `(?:int|float)` (<=|>=|<|>) (\S+)\Z"), _explain_range),
    (re.compile(r"Expected `(str|array|object)` of length (<=|>=) (\d+)\Z"), _explain_length),
    (re.compile(r"Expected `str` matching regex "), _explain_format),
    (re.compile(r"Expected `([^`]+)`(?:, got `\w+`)?\Z"), _explain_type),
    (re.compile(r"Invalid enum value "), _explain_choice),
)
