"""Lowering of Python's type annotations to the values that they describe."""

import ast
import warnings
from functools import lru_cache

from tree_sitter import Node

from cortex.code.form.builder import FormBuilder
from cortex.code.form.expressions import OPAQUE

ANNOTATION_LENGTH_MAX = 2000

_WRAPPERS = {
    "Optional",
    "Annotated",
    "ClassVar",
    "Final",
    "Required",
    "NotRequired",
    "ReadOnly",
    "InitVar",
    "Awaitable",
}
_CONTAINER_NAMES = {
    "list": "list List Sequence MutableSequence Iterable Collection deque Deque",
    "set": "set Set frozenset FrozenSet AbstractSet MutableSet",
    "generator": "Iterator Generator AsyncIterable AsyncIterator AsyncGenerator ContextManager AsyncContextManager "
    "AbstractContextManager AbstractAsyncContextManager",
    "dict": "dict Dict Mapping MutableMapping defaultdict DefaultDict OrderedDict ChainMap WeakValueDictionary",
    "tuple": "tuple Tuple",
}
_CONTAINERS = {name: container for container, names in _CONTAINER_NAMES.items() for name in names.split()}
# Subscripting one of these creates a type, so assigning the result creates a type alias.
TYPE_CONSTRUCTORS = frozenset({*_WRAPPERS, *_CONTAINERS, "Union", "Callable", "Coroutine", "Literal", "type", "Type"})


@lru_cache(maxsize=2048)
def _parse(text: str) -> ast.expr | None:
    """Parse an annotation's text. Unlike syntax nodes, text can be cached and also covers string annotations."""
    try:
        with warnings.catch_warnings(action="ignore"):
            return ast.parse(f"({text}\n)", mode="eval").body
    except SyntaxError, ValueError, MemoryError:
        return None


class AnnotationLowering:
    """Lowering for the annotation at one syntax node."""

    def __init__(self, builder: FormBuilder, node: Node) -> None:
        self.builder = builder
        self.node = node

    def lower_text(self, text: str) -> int:
        return self._lower(_parse(text)) if len(text) <= ANNOTATION_LENGTH_MAX else OPAQUE

    def _lower(self, annotation: ast.expr | None) -> int:
        builder = self.builder
        match annotation:
            case ast.Name(id=name) | ast.Attribute(attr=name):
                return self._lower_plain(name, annotation)
            case ast.Subscript(value=ast.Name(id=name) | ast.Attribute(attr=name), slice=inner):
                arguments = inner.elts if isinstance(inner, ast.Tuple) and inner.elts else [inner]
                return self._lower_generic(name, annotation.value, arguments)
            case ast.BinOp():
                return builder.union([self._lower(annotation.left), self._lower(annotation.right)])
            case ast.Constant(value=None):
                return builder.constant("null")
            case ast.Constant(value=str(text)):
                return self.lower_text(text)
            case ast.Tuple():
                return builder.union([self._lower(one) for one in annotation.elts])
        return OPAQUE

    def _lower_plain(self, name: str, annotation: ast.expr) -> int:
        if name == "Self":
            return self.builder.receiver()
        if name in ("list", "set", "tuple", "dict"):
            return self.builder.collection(name, OPAQUE, OPAQUE if name == "dict" else None)
        if name in ("Callable", "Final", "ClassVar"):
            return OPAQUE
        return self.builder.instance(self._lower_reference(annotation))

    def _lower_reference(self, reference: ast.expr) -> int:
        if isinstance(reference, ast.Attribute):
            return self.builder.attribute(self._lower_reference(reference.value), reference.attr, self.node)
        return self.builder.type_name(reference.id, self.node) if isinstance(reference, ast.Name) else OPAQUE

    def _lower_generic(self, name: str, generic: ast.expr, arguments: list[ast.expr]) -> int:
        builder = self.builder
        if name == "Literal":
            return builder.constant("str") if isinstance(arguments[0], ast.Constant) else OPAQUE
        if name in _WRAPPERS or name == "Coroutine":
            return self._lower(arguments[-1 if name == "Coroutine" else 0])
        values = [self._lower(one) for one in arguments]
        if name in _CONTAINERS:
            return self._lower_container(_CONTAINERS[name], values, arguments[-1])
        if name == "Callable":
            parameters = arguments[0].elts if isinstance(arguments[0], ast.List) else []
            return builder.function_type([self._lower(one) for one in parameters], values[-1])
        if name in ("type", "Type"):
            return builder.type_of(values[0])
        return builder.union(values) if name == "Union" else builder.instance(self._lower_reference(generic), values)

    def _lower_container(self, container: str, values: list[int], last: ast.expr) -> int:
        if container == "dict":
            return self.builder.collection(container, values[-1], values[0])
        if container == "tuple" and not (isinstance(last, ast.Constant) and last.value is ...):
            return self.builder.sequence(container, values)
        return self.builder.collection(container, values[0])
