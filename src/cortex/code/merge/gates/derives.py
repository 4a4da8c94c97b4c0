"""Items that Rust's derive macros generate from attributes, and that must be unique."""

import re
from collections.abc import Iterator

from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.tree.positions import read_attributes

_STRING = re.compile(rb'"(?:[^"\\]|\\.)*"')
_SHORT_FLAG = re.compile(rb"#\[(?:arg|clap)\((?:[^\]]*,)?\s*short\s*(?:=\s*'(.)'\s*)?[,)]")


def list_derived_claims(item: MergeNode) -> Iterator[tuple[str, bytes]]:
    """Yield the conversions of an enum or a `From` implementation, and the short flag of a clap option."""
    if item.kind == "field_declaration":
        if flag := _SHORT_FLAG.search(_STRING.sub(b"", read_attributes(item))):
            yield "short flag", flag[1] or item.read_field("name")[:1]
    elif item.kind == "impl_item":
        if source := re.fullmatch(rb"From<(.*)>", item.read_field("trait")):
            yield _claim_conversion(source[1], item.read_field("type"))
    elif item.kind == "enum_item" and b"#[from]" in item.text and (body := item.find_field("body")):
        yield from (_claim_conversion(source, item.read_field("name")) for source in _list_converted_types(body))


def _list_converted_types(variants: MergeNode) -> Iterator[bytes]:
    for fields in filter(None, (variant.find_field("body") for variant in variants.children)):
        for field in fields.children:
            if field.is_code and read_attributes(field).rstrip().endswith(b"#[from]"):
                yield field.read_field("type") if field.kind == "field_declaration" else field.text


def _claim_conversion(source: bytes, target: bytes) -> tuple[str, bytes]:
    return f"conversion to `{target.decode(errors='replace')}` from", source
