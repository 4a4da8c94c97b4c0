"""Detection of method names that a file uses only on its own classes, as in `self.save()` or `Cart().save()`.

Many classes have a `save` method. A search for the callers of one of them can skip such a file, unless the file's
classes are related to that method's class. The rules here accept only cases that resolve the same way in any tree: a
name that is assigned once, and a method that its class defines once, without decorators.
"""

from collections.abc import Iterator, Mapping, Sequence

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.scopes import END_OF_FILE, FormScope

_LEXICAL_KINDS = ("module", "function")


def list_own_call_keys(
    expressions: Sequence[ex.Expression], scopes: Sequence[FormScope], lists: Mapping[str, list[int]]
) -> Iterator[str]:
    file = _File(expressions, scopes)
    for name in {name for scope in scopes if scope.kind == "class" for name in scope.bindings}:
        uses = lists.get(name)
        if uses and keys.LOCAL + name not in lists and all(map(file.is_own_method, uses)):
            yield keys.OWN_CALLS + name
    for scope in scopes:
        if scope.kind == "extension":
            yield from (keys.ADDED_MEMBER + name for name in (*scope.bindings, *scope.stores))


class _File:
    def __init__(self, expressions: Sequence[ex.Expression], scopes: Sequence[FormScope]) -> None:
        self._expressions = expressions
        self._scopes = scopes

    def is_own_method(self, index: int) -> bool:
        """Check whether an expression reads a plain method from an instance of the class that defines it."""
        use = self._expressions[index]
        if not isinstance(use, ex.AttributeExpr):
            return False
        cls = self._find_class_of(use.owner)
        if cls is None or cls.kind != "class" or cls.flags or use.name in cls.stores:
            return False
        method = self._find_defined_scope(self._find_only_value(cls, use.name, END_OF_FILE))
        is_plain = method is not None and method.kind == "function" and not method.flags
        return is_plain and cls.bindings[use.name][0].visibility == "scope"

    def _find_class_of(self, index: int) -> FormScope | None:
        """If an expression is a class's `self` or a new instance of it, return the scope of that class."""
        match self._follow_name(index):
            case ex.ReceiverExpr(scope=scope, kind="instance"):
                return self._scopes[scope]
            case ex.CallExpr(callee=callee, kind="call"):
                return self._find_defined_scope(self._follow_name(callee))
            case ex.ParameterExpr(scope=scope, position=0):
                method = self._scopes[scope]
                first = method.parameters[0]
                if first.kind == "receiver" and not first.declared and not method.flags:
                    return self._scopes[method.parent or 0]
        return None

    def _find_defined_scope(self, value: ex.Expression | None) -> FormScope | None:
        return self._scopes[value.scope] if isinstance(value, ex.DefinitionExpr) else None

    def _follow_name(self, index: int) -> ex.Expression | None:
        """Resolve a name to its only value, or to None if that is uncertain. Return other expressions unchanged."""
        use = self._expressions[index]
        if not isinstance(use, ex.NameExpr):
            return use
        scope = self._scopes[use.scope]
        position = index
        while not scope.wildcards and scope.namespace is None:
            if use.name in scope.bindings:
                return self._find_only_value(scope, use.name, position) if scope.kind in _LEXICAL_KINDS else None
            if scope.parent is None:
                break
            position = END_OF_FILE if scope.kind == "function" else position
            scope = self._scopes[scope.parent]
        return None

    def _find_only_value(self, scope: FormScope, name: str, position: int) -> ex.Expression | None:
        """Return the value of a name that is bound exactly once, unconditionally and before `position`."""
        bindings = scope.bindings.get(name, ())
        if len(bindings) != 1 or bindings[0].block or bindings[0].expression > position:
            return None
        bound = self._expressions[bindings[0].expression]
        return self._expressions[bound.value] if isinstance(bound, ex.AssignExpr) else bound
