"""Builds the expressions of a form. Each method returns the index of the expression that it adds."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Literal

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.encoding import LINK_FACTOR
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.scopes import FormScope

CONSTANT_LENGTH_MAX = 60


class ExpressionBuilder:
    """The part of `FormBuilder` that declares nothing. A `node` argument only supplies the line."""

    def __init__(self) -> None:
        self.expressions: list[ex.Expression] = [ex.OpaqueExpr()]
        self.scope = FormScope("module")
        self.scopes = [self.scope]
        self.scope_index = 0
        self.block_index = 0
        self._lists: defaultdict[str, list[int]] = defaultdict(list)
        self._links: list[int] = []
        self._constants: dict[tuple[str, str | int | None], int] = {}
        self._unlinked = {OPAQUE}
        self._spreads: set[int] = set()

    def _add(self, expression: ex.Expression, operand: int = OPAQUE, more_operands: Sequence[int] = ()) -> int:
        index = len(self.expressions)
        self.expressions.append(expression)
        if operand not in self._unlinked:
            self._links.append(operand * LINK_FACTOR + index)
        for other in more_operands:
            if other not in self._unlinked:
                self._links.append(other * LINK_FACTOR + index)
        return index

    def constant(self, type_name: str, value: str | int | None = None) -> int:
        """A literal. Its value matters only as a key of a container. The type `null` has no members."""
        if value is not None and (len(value) > CONSTANT_LENGTH_MAX if isinstance(value, str) else abs(value) >= 2**31):
            value = None
        index = self._constants.get((type_name, value))
        if index is None:
            index = self._constants[type_name, value] = self._add(ex.ConstantExpr(type_name, value))
            self._unlinked.add(index)
        return index

    def name(self, name: str, node: Node) -> int:
        """A read of a variable, function or type by its name."""
        index = len(self.expressions)
        self.expressions.append(ex.NameExpr(name, self.scope_index, node.start_point[0] + 1, self.block_index))
        bindings = self.scope.bindings.get(name) if self.scope.kind == "function" else None
        is_local = bindings and (bindings[-1].visibility != "block" or bindings[-1].block in (0, self.block_index))
        self._lists[keys.LOCAL + name if is_local else name].append(index)
        return index

    def type_name(self, name: str, node: Node) -> int:
        """A name in an annotation. It may be defined further down, and no parameter, field or method hides it."""
        index = self._add(ex.NameExpr(name, self.scope_index, node.start_point[0] + 1, self.block_index, is_type=True))
        self._lists[name].append(index)
        return index

    def attribute(self, owner: int, name: str, node: Node) -> int:
        """A member of an instance, class, module or namespace: `owner.name`, `owner::name`, `owner->name`."""
        index = self._add(ex.AttributeExpr(name, self.scope_index, node.start_point[0] + 1, owner), owner)
        self._lists[name].append(index)
        return index

    def import_module(self, specifier: str, node: Node, name: str = "", *, types_only: bool = False) -> int:
        """The module that `LanguageRules.find_module` finds, or its member `name`. The file now depends on it.

        With `LanguageRules.shared_namespaces`, a specifier that names no module is a dotted path from the root
        namespace. The result is bound to no name: pass it to `bind` or `import_all`.
        """
        index = self._add(ex.ImportExpr(name, self.scope_index, node.start_point[0] + 1, specifier, types_only))
        self._lists[keys.IMPORTS].append(index)
        for word in keys.import_words(specifier):
            self._lists[keys.IMPORT + word].append(index)
        if name:
            self._lists[name].append(index)
        return index

    def shared_namespace(self, dotted_name: str = "") -> int:
        """A shared namespace by its full name; by default the root, as in `::name`."""
        return self._add(ex.NamespaceExpr(dotted_name))

    def call(
        self,
        callee: int,
        arguments: Sequence[int],
        node: Node,
        keywords: Sequence[tuple[str, int]] = (),
        kind: ex.CallKind = "call",
    ) -> int:
        """A call. Calling a class, `receiver("class")` or `receiver("super")` enters a constructor.

        The keyword `""` spreads a mapping. With the kinds `iterate`, `enter` and `raise`, `callee` is the object that
        is looped over, entered or raised. An `operator` is a call that gives an edge only to a method in the tree.
        Two kinds give no edge: `result` is what the callee returns, and `type_of` is any value of the callee's type.
        """
        call = ex.CallExpr(callee, self.scope_index, node.start_point[0] + 1, tuple(arguments), tuple(keywords), kind)
        if keywords:
            return self._add(call, callee, [*arguments, *[value for _, value in keywords]])
        return self._add(call, callee, arguments)

    def subscript(self, owner: int, key: int = OPAQUE) -> int:
        """`owner[key]`; without a key, any item of a sequence or any value of a mapping."""
        return self._add(ex.SubscriptExpr(owner, key), owner)

    def slice(self, owner: int, start: int | None, stop: int | None = None) -> int:
        """`owner[start:stop]`. `start` is None where the bounds are not constants."""
        return self._add(ex.SliceExpr(owner, start, stop), owner)

    def sequence(self, type_name: str, items: Sequence[int]) -> int:
        """A list or tuple with these items, also a function's several results."""
        ordered = self._spreads.isdisjoint(items)
        return self._add(ex.SequenceExpr(type_name, tuple(items), ordered), more_operands=items)

    def mapping(self, type_name: str, pairs: Sequence[tuple[int | None, int]]) -> int:
        """A dictionary or object with these keys and values. The key None spreads another mapping."""
        return self._add(ex.MappingExpr(type_name, tuple(pairs)), more_operands=[value for _, value in pairs])

    def collection(self, type_name: str, element: int, key: int | None = None) -> int:
        """A library container of any number of `element`: `List<Cart>` is `collection("List", instance(Cart))`."""
        return self._add(ex.CollectionExpr(type_name, element, key), element)

    def union(self, options: Sequence[int]) -> int:
        """Any of several values or types."""
        return options[0] if len(options) == 1 else self._add(ex.UnionExpr(tuple(options)), more_operands=options)

    def element(self, owner: int, position: int | None = None) -> int:
        """What a loop over `owner` gives (of a mapping, the keys), or what unpacking it gives at `position`."""
        return self._add(ex.ElementExpr(owner, position), owner)

    def spread(self, owner: int) -> int:
        """`*owner` among arguments or items."""
        self._spreads.add(len(self.expressions))
        return self._add(ex.SpreadExpr(owner), owner)

    def instance(self, type_expression: int, arguments: Sequence[int] = ()) -> int:
        """A value of a type or of one of its subtypes: `Box<Cart>` is `instance(Box, [instance(Cart)])`."""
        return self._add(ex.InstanceExpr(type_expression, tuple(arguments))) if type_expression else OPAQUE

    def type_of(self, instance: int) -> int:
        """The type of a value: what a type alias is bound to. Calling it gives the value."""
        return self._add(ex.TypeExpr(instance)) if instance else OPAQUE

    def function_type(self, parameters: Sequence[int], result: int) -> int:
        """Some function that takes and returns these values. A lambda that is passed for it gets these parameters."""
        return self._add(ex.SignatureExpr(tuple(parameters), result))

    def declared(self, declared: int, value: int) -> int:
        """A value with a declared type: both count, except that with static types a class of the tree is final."""
        return self._add(ex.DeclaredExpr(declared, value), value) if declared and value else declared or value

    def receiver(self, kind: Literal["instance", "class", "super"] = "instance") -> int:
        """The `this`, `Self` or `super` of the enclosing class or extension."""
        owner = self.enclosing_type()
        return OPAQUE if owner is None else self._add(ex.ReceiverExpr(owner, kind))

    def enclosing_type(self) -> int | None:
        """The index of the innermost open scope that is a class or an extension."""
        index: int | None = self.scope_index
        while index is not None and self.scopes[index].kind not in ("class", "extension"):
            index = self.scopes[index].parent
        return index
