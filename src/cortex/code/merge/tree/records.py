"""Rules for enums and records, in which the position of a member is part of its meaning."""

import re
from collections.abc import Iterator

from cortex.code.merge.tree.kinds import ENUM_BODIES
from cortex.code.merge.tree.names import read_name
from cortex.code.merge.tree.nodes import MergeNode

_ENUM_CLASS = re.compile(rb"(Enum|Flag|Choices)\)")
_ENUM_OPTION = re.compile(rb"_?(default|prefix|suffix)")
_RECORD_CLASS = re.compile(rb"dataclass|NamedTuple|Struct\b|@(attrs?\.|define|frozen)")
_NOT_POSITIONAL = re.compile(rb"kw_only|KW_ONLY|ClassVar|init ?= ?False")
_FIELD_CALL = re.compile(rb"(\w+\.)?(field|Field|ib)\(")


def list_enum_values(body: MergeNode) -> Iterator[tuple[bytes, bytes | int]]:
    """Yield the name and value of each enum member whose value is known. Yield nothing if `body` is not an enum."""
    if _ENUM_CLASS.search(_read_class_head(body)):
        for member in filter(None, (child.find_child("assignment") for child in body.children)):
            if (text := member.read_field("right")) and not text.endswith(b")"):
                yield member.read_field("left"), _parse_value(text)
    elif is_in_rails_enum(body):
        yield from ((read_name(pair) or b"", stored) for pair in body.children if (stored := read_stored_value(pair)))
    elif body.kind in ENUM_BODIES:
        value: bytes | int = -1
        for member in body.children:
            if name := read_name(member):
                following = value + 1 if isinstance(value, int) else value + b" + 1"
                value = _parse_value(text) if (text := member.read_field("value")) else following
                yield name, value


def is_in_rails_enum(node: MergeNode) -> bool:
    return node.language == "ruby" and any(each.read_field("method") == b"enum" for each in node.list_ancestors())


def read_stored_value(member: MergeNode) -> bytes | None:
    """Return the number or string that a key of a Rails enum stands for, or None for anything else."""
    value = member.find_field("value") if member.language == "ruby" and member.kind == "pair" else None
    if value is None or value.kind not in {"integer", "string"} or not is_in_rails_enum(member):
        return None
    return None if _ENUM_OPTION.fullmatch(read_name(member) or b"") else value.text.replace(b"'", b'"')


def list_misplaced_fields(body: MergeNode) -> Iterator[bytes]:
    """Yield required fields that follow a field with a default, and fields that follow a flexible array in C."""
    is_closed = False
    for member in body.children if body.kind == "field_declaration_list" or _is_record(body) else ():
        if is_closed and (member.kind == "field_declaration" or is_required_field(member)):
            yield read_name(member) or member.text
        is_closed = is_closed or _is_flexible_array(member) or _has_default(member)


def is_required_field(member: MergeNode) -> bool:
    return bool(_find_field(member) and not _has_default(member) and member.parent and _is_record(member.parent))


def is_record_field(member: MergeNode) -> bool:
    return bool(_find_field(member) and member.parent and _is_record(member.parent))


def is_named_tuple_field(member: MergeNode) -> bool:
    return bool(_find_field(member) and member.parent and b"NamedTuple" in _read_class_head(member.parent))


def belongs_last(member: MergeNode) -> bool:
    """Check whether a member must come last: a flexible array, an enum's methods, or an explicit enum value."""
    if member.parent is None or member.parent.kind not in ENUM_BODIES:
        return _is_flexible_array(member)
    if member.language in {"java", "kotlin"}:
        return member.kind not in {"enum_constant", "enum_entry"}
    return member.find_field("value") is not None


def _is_flexible_array(member: MergeNode) -> bool:
    is_field = member.language in {"c", "cpp"} and member.kind == "field_declaration"
    return is_field and member.text.endswith(b"[];") and not member.find_child("storage_class_specifier")


def _is_record(body: MergeNode) -> bool:
    head = _read_class_head(body)
    return bool(_RECORD_CLASS.search(head)) and not _NOT_POSITIONAL.search(head) and b"KW_ONLY" not in body.text


def _find_field(member: MergeNode) -> MergeNode | None:
    field = member.find_child("assignment")
    return field if field and field.find_field("type") and not _NOT_POSITIONAL.search(field.text) else None


def _has_default(member: MergeNode) -> bool:
    value = field.read_field("right") if (field := _find_field(member)) else b""
    return bool(re.search(rb"default|factory", value) if _FIELD_CALL.match(value) else value)


def _parse_value(text: bytes) -> bytes | int:
    try:
        return int(text, 0)
    except ValueError:
        return text


def _read_class_head(body: MergeNode) -> bytes:
    if body.field != "body" or body.parent is None or body.parent.kind != "class_definition":
        return b""
    outer = body.parent.parent
    start = outer.start if outer and outer.kind == "decorated_definition" else body.parent.start
    return body.source[start : body.start]
