"""The types in JSDoc and PHPDoc comments: names, unions, `Cart[]`, and containers such as `array<string, Cart>`."""

import re
from collections.abc import Callable

from cortex.code.form.builder import FormBuilder
from cortex.code.form.expressions import OPAQUE

_TYPE = r"(?:[\w\\.$|?!\[\]]|<[^>\n]{0,200}>+){1,200}+"
_TAG = re.compile(rf"@(param|return|var|type)s?[ \t]+\{{?({_TYPE})=?\}}?(?!\S)(?:[ \t]+\[?([\w$.]+))?")
_OPTION = re.compile(r"([\w\\$]+(?:\.\w+)*)(?:\.?<(.*?)>+)?((?:\[\])*)")
_CONTAINERS = frozenset({"array", "list", "iterable", "set", "generator"})


def read_doc_types(docstring: str) -> dict[str, str]:
    """Map each parameter's name to its type. The key `""` maps to the type of the return value or variable."""
    return {
        name if tag == "param" else "": text for tag, text, name in _TAG.findall(docstring) if name or tag != "param"
    }


def lower_doc_type(builder: FormBuilder, text: str, lower_name: Callable[[str], int]) -> int:
    """Lower a type from a doc comment to a value of that type. Plain names are passed to `lower_name`."""
    options = []
    for name, arguments, brackets in _OPTION.findall(text):
        if arguments and (name == "Promise" or name.lower() in _CONTAINERS):
            inner = lower_doc_type(builder, arguments.rpartition(",")[2], lower_name)
            value = inner if name == "Promise" else builder.collection("array", inner)
        else:
            value = lower_name(name)
        for _ in range(len(brackets) // 2):
            value = builder.collection("array", value)
        options.append(value)
    return builder.union(options) if options else OPAQUE
