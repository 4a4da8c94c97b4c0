"""The builder of a file's symbols and intermediate representation (IR), called by a language's lowering.

with builder.function("method", "total", node, name_node, body) as function:
    builder.parameter("cart", declared=builder.instance(builder.name("Cart", type_node)), type_text="Cart")
    builder.unit.docstring = "..."
    builder.add_return(lower(body))
builder.bind("total", function)
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Literal

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.encoding import LINK_FACTOR, encode_form
from cortex.code.form.expressions import OPAQUE, find_last_name, format_key_step, split_access_path
from cortex.code.form.scopes import (
    END_OF_FILE,
    FormBlock,
    FormParameter,
    FormScope,
    FormUnit,
    NameBinding,
    ParameterKind,
    ScopeFlag,
    Visibility,
)
from cortex.code.units import ParsedFile, Unit, UnitParameter, hash_body

CONSTANT_LENGTH_MAX = 60
SIGNATURE_LENGTH_MAX = 400
DOCSTRING_LENGTH_MAX = 2000
QUALIFIED_NAME_LENGTH_MAX = 1000
_INDENTATION = re.compile(rb"[ \t]*")

_LEXICAL_KINDS = ("module", "function")


class FormBuilder:
    """Collector of a file's expressions, symbols, scopes and statements.

    In methods that create a symbol, `node` covers the whole symbol, `name_node` is excluded from its body hash, and the
    signature ends where `body` begins. The caller sets the docstring, decorators and `exported` on `unit`.
    """

    def __init__(self, source: bytes) -> None:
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
        self.source = source
        lines = source.count(b"\n") + (not source.endswith(b"\n"))
        self.units = [Unit("module", "", "", 1, lines, 0, len(source), body_hash=hash_body(source))]
        self._declarations = [OPAQUE]
        self._blocks = [FormBlock(0, loop=False, start=0)]
        self._prefixes = [""]
        self._lambdas: Counter[str] = Counter()

    # Expressions. Each method returns the index of the expression that it adds. `node` only supplies the line.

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
        """Add a literal. Its value is used only as a container key. The type `null` has no members."""
        if value is not None and (len(value) > CONSTANT_LENGTH_MAX if isinstance(value, str) else abs(value) >= 2**31):
            value = None
        index = self._constants.get((type_name, value))
        if index is None:
            index = self._constants[type_name, value] = self._add(ex.ConstantExpr(type_name, value))
            self._unlinked.add(index)
        return index

    def name(self, name: str, node: Node) -> int:
        index = len(self.expressions)
        self.expressions.append(ex.NameExpr(name, self.scope_index, node.start_point[0] + 1, self.block_index))
        bindings = self.scope.bindings.get(name) if self.scope.kind == "function" else None
        is_local = bindings and (bindings[-1].visibility != "block" or bindings[-1].block in (0, self.block_index))
        self._lists[keys.LOCAL + name if is_local else name].append(index)
        return index

    def type_name(self, name: str, node: Node) -> int:
        """Add a name in an annotation. It may be defined later, and parameters, fields and methods do not shadow it."""
        index = self._add(ex.NameExpr(name, self.scope_index, node.start_point[0] + 1, self.block_index, is_type=True))
        self._lists[name].append(index)
        return index

    def attribute(self, owner: int, name: str, node: Node) -> int:
        """Add a member access: `owner.name`, `owner::name` or `owner->name`."""
        index = self._add(ex.AttributeExpr(name, self.scope_index, node.start_point[0] + 1, owner), owner)
        self._lists[name].append(index)
        return index

    def mark_owner(self, index: int, kind: ex.OwnerKind) -> int:
        """Record the kind of owner that a member access has. This excludes some matches by name."""
        if isinstance(member := self.expressions[index], ex.AttributeExpr):
            member.owner_kind = kind
        return index

    def test(self, kind: ex.TestKind, operands: tuple[int, ...], name: str = "", *, holds: bool = True) -> int:
        """Add a test that the owner of a member access has passed, or has failed unless it `holds`.

        `all` and `any` combine tests. The others say that the owner has the operand's `type`, has the type that the
        operand binds as `name` (`guard`), has the `member` `name`, or has the operand as the `tag` in its field `name`.
        """
        return self._add(ex.TestExpr(kind, operands, name, holds))

    def mark_tested(self, index: int, test: int) -> int:
        if test and isinstance(member := self.expressions[index], ex.AttributeExpr):
            member.test = test
        return index

    def import_module(self, specifier: str, node: Node, name: str = "", *, types_only: bool = False) -> int:
        """Add an import of a module, or of its member `name`. `LanguageRules.find_module` resolves the specifier.

        With `LanguageRules.shared_namespaces`, a specifier that names no module is a dotted path from the root
        namespace. The result is not bound to a name, so pass it to `bind` or `import_all`.
        """
        index = self._add(ex.ImportExpr(name, self.scope_index, node.start_point[0] + 1, specifier, types_only))
        self._lists[keys.IMPORTS].append(index)
        for word in keys.import_words(specifier):
            self._lists[keys.IMPORT + word].append(index)
        if name:
            self._lists[name].append(index)
        return index

    def shared_namespace(self, dotted_name: str = "") -> int:
        """Add a reference to a shared namespace by its full name. The default is the root, as in `::name`."""
        return self._add(ex.NamespaceExpr(dotted_name))

    def call(
        self,
        callee: int,
        arguments: Sequence[int],
        node: Node,
        keywords: Sequence[tuple[str, int]] = (),
        kind: ex.CallKind = "call",
        type_arguments: Sequence[int] = (),
    ) -> int:
        """Add a call. Calling a class, `receiver("class")` or `receiver("super")` calls a constructor.

        The keyword `""` unpacks a mapping. For the kinds `iterate`, `enter` and `raise`, `callee` is the object that is
        iterated, entered or raised. An `operator` call creates an edge only if its method is in the tree. Two kinds
        create no edge: `result` is the callee's return value, and `type_of` is any value of the callee's type.
        """
        line = node.start_point[0] + 1
        call = ex.CallExpr(
            callee, self.scope_index, line, tuple(arguments), tuple(keywords), kind, tuple(type_arguments)
        )
        if keywords:
            return self._add(call, callee, [*arguments, *[value for _, value in keywords]])
        return self._add(call, callee, arguments)

    def subscript(self, owner: int, key: int = OPAQUE) -> int:
        """Add `owner[key]`. Without a key, it means any item of a sequence or any value of a mapping."""
        return self._add(ex.SubscriptExpr(owner, key), owner)

    def slice(self, owner: int, start: int | None, stop: int | None = None) -> int:
        """Add `owner[start:stop]`. `start` is None if the bounds are not constants."""
        return self._add(ex.SliceExpr(owner, start, stop), owner)

    def sequence(self, type_name: str, items: Sequence[int]) -> int:
        """Add a list or tuple of these items. This also represents multiple return values."""
        ordered = self._spreads.isdisjoint(items)
        return self._add(ex.SequenceExpr(type_name, tuple(items), ordered), more_operands=items)

    def mapping(self, type_name: str, pairs: Sequence[tuple[int | None, int]]) -> int:
        """Add a dictionary or object with these keys and values. The key None unpacks another mapping."""
        return self._add(ex.MappingExpr(type_name, tuple(pairs)), more_operands=[value for _, value in pairs])

    def collection(self, type_name: str, element: int, key: int | None = None) -> int:
        """Add a library container of `element` values. `List<Cart>` is `collection("List", instance(Cart))`."""
        return self._add(ex.CollectionExpr(type_name, element, key), element)

    def union(self, options: Sequence[int]) -> int:
        return options[0] if len(options) == 1 else self._add(ex.UnionExpr(tuple(options)), more_operands=options)

    def element(self, owner: int, position: int | None = None) -> int:
        """Add an element of `owner`, obtained by iterating (a mapping yields keys) or by unpacking at `position`."""
        return self._add(ex.ElementExpr(owner, position), owner)

    def spread(self, owner: int) -> int:
        self._spreads.add(len(self.expressions))
        return self._add(ex.SpreadExpr(owner), owner)

    def instance(self, type_expression: int, arguments: Sequence[int] = ()) -> int:
        """Add an instance of a type or its subtypes. `Box<Cart>` is `instance(Box, [instance(Cart)])`."""
        return self._add(ex.InstanceExpr(type_expression, tuple(arguments))) if type_expression else OPAQUE

    def type_of(self, instance: int) -> int:
        """Add the type of a value, as bound to a type alias. Calling it returns the value."""
        return self._add(ex.TypeExpr(instance)) if instance else OPAQUE

    def alias_parameter(self, position: int) -> int:
        """Add a type parameter of the type alias that is being declared."""
        return self._add(ex.TypeParameterExpr(ex.ALIAS_SCOPE, position, OPAQUE))

    def function_type(self, parameters: Sequence[int], result: int) -> int:
        """Add a function type. A lambda passed for this type receives these parameter values."""
        return self._add(ex.SignatureExpr(tuple(parameters), result))

    def declared(self, declared: int, value: int) -> int:
        """Add a value and its declared type. Both count, but in a static language a declared class in the tree wins."""
        return self._add(ex.DeclaredExpr(declared, value), value) if declared and value else declared or value

    def receiver(self, kind: Literal["instance", "class", "super"] = "instance") -> int:
        """Add the `this`, `Self` or `super` of the enclosing class or extension."""
        owner = self.find_enclosing_type()
        return OPAQUE if owner is None else self._add(ex.ReceiverExpr(owner, kind))

    def find_enclosing_type(self) -> int | None:
        """Return the index of the innermost open scope that is a class or an extension."""
        index: int | None = self.scope_index
        while index is not None and self.scopes[index].kind not in ("class", "extension"):
            index = self.scopes[index].parent
        return index

    # Symbols, scopes and statements

    @property
    def unit(self) -> Unit:
        return self.units[self.scope.unit]

    def function(
        self,
        kind: str,
        name: str,
        node: Node,
        name_node: Node | None = None,
        body: Node | None = None,
        flags: Sequence[ScopeFlag] = (),
    ) -> AbstractContextManager[int]:
        """Open a function and yield its value for the caller to bind. Unnamed ones are `<lambda1>` and so on."""
        if not name:
            prefix = self._prefixes[self.scope_index]
            self._lambdas[prefix] += 1
            name = f"<lambda{self._lambdas[prefix]}>"
        unit = self._add_unit(kind, name, node, name_node, body)
        return self._open(FormScope("function", name, unit, flags=tuple(flags)))

    def type_definition(
        self,
        kind: str,
        name: str,
        node: Node,
        name_node: Node | None = None,
        body: Node | None = None,
        flags: Sequence[ScopeFlag] = (),
    ) -> AbstractContextManager[int]:
        """Open a class, interface, struct, enum or trait, and yield its value for the caller to bind."""
        unit = self._add_unit(kind, name, node, name_node, body)
        return self._open(FormScope("class", name, unit, flags=tuple(flags)))

    def extension(self, type_name: str, type_expression: int) -> AbstractContextManager[int]:
        """Open a scope whose bindings and bases are added to a type that is declared elsewhere.

        This is used for Rust's `impl`, Go's methods, `void Cart::total()`, prototypes and extension functions. The
        scope is not a symbol itself. Symbols inside it are named `type_name.name`.
        """
        self._lists[keys.EXTENSION + type_name.rpartition(".")[2]].append(len(self.expressions))
        return self._open(FormScope("extension", type_name, self.scope.unit, extends=type_expression))

    @contextmanager
    def namespace(self, name: str, node: Node, body: Node | None = None, *, shared: bool) -> Iterator[int]:
        """Open a namespace. A shared one spans files and may have a dotted name. The caller binds unshared ones."""
        outer = self.scope.namespace or ""
        with self._open(FormScope("namespace", name, self._add_unit("namespace", name, node, None, body))) as value:
            if shared:
                self.share_scope(keys.join_names(outer, name))
            yield value

    @contextmanager
    def qualifier(self, name: str) -> Iterator[None]:
        """Prefix the qualified names of enclosed symbols with `name`, such as for the methods of an object literal."""
        index = self.scope_index
        outer = self._prefixes[self.scope_index]
        self._prefixes[index] = keys.join_names(outer, name)
        try:
            yield
        finally:
            self._prefixes[index] = outer

    def mention(self, key: str) -> None:
        """Make `TreeView.files_mentioning` find this file under a language-specific key."""
        self._lists.setdefault(key, [])

    def mark_as_module(self) -> None:
        self._lists[keys.MODULE_SYNTAX].append(OPAQUE)

    def share_scope(self, dotted_name: str = "") -> None:
        """Make the open scope part of a namespace that files share: a Java package, or the global names of C."""
        self.scope.namespace = dotted_name
        while dotted_name:
            self._lists[keys.NAMESPACE + dotted_name].append(self.scope.start)
            dotted_name = dotted_name.rpartition(".")[0]

    def variable(
        self,
        kind: str,
        name: str,
        value: int,
        node: Node,
        name_node: Node | None = None,
        visibility: Visibility = "scope",
    ) -> Unit:
        """Bind a name and create its symbol: a `variable`, `constant`, `field` or `type` alias outside functions."""
        ordinal = self._add_unit(kind, name, node, name_node, None)
        if self.scope.kind == "module":
            self._lists[keys.DEFINITION + name].append(len(self.expressions))
        self._bind(ex.AssignExpr(name, self.scope_index, value, ordinal), self.block_index, visibility)
        return self.units[ordinal]

    def add_base(self, base: int) -> None:
        """Add a base class, interface or embedded type to the open class or extension: a type or an `instance`."""
        self.scope.bases.append(base)
        self._lists[keys.BASE + find_last_name(self.expressions.__getitem__, base)].append(self.scope.start)

    def type_parameter(self, name: str, bound: int = OPAQUE) -> None:
        """Declare the next type parameter of the open scope. `bound` is an `instance`."""
        self.bind(name, self._add(ex.TypeParameterExpr(self.scope_index, self.scope.type_parameters, bound)), "file")
        self.scope.type_parameters += 1

    def parameter(
        self,
        name: str,
        kind: ParameterKind = "positional",
        *,
        declared: int = OPAQUE,
        default: int | None = None,
        type_text: str = "",
        default_text: str = "",
    ) -> int:
        """Declare and bind the next parameter, and return its value.

        `declared` is a value such as `instance(type)`. For a `rest` parameter it describes one element. The kind
        `receiver` is for an explicit `self`, which `Type.method(object)` passes as the first argument.
        """
        index = self._add(ex.ParameterExpr(self.scope_index, len(self.scope.parameters)), default or OPAQUE)
        self.scope.parameters.append(FormParameter(name, kind, declared, default))
        self.scope.bindings[name] = [NameBinding(index)]
        self.unit.parameters += (UnitParameter(name, type_text, default_text[:SIGNATURE_LENGTH_MAX]),)
        return index

    def declare_result(self, declared: int, type_text: str) -> None:
        """Set the declared result of the open function: a value, such as `instance(type)`."""
        self.scope.declared_result = declared
        self.unit.return_type = type_text

    def add_return(self, value: int) -> None:
        self.scope.returns.append(value)
        self._add(ex.ReturnExpr(self.scope_index, value), value)

    def add_yield(self, value: int) -> None:
        self.scope.yields.append(value)
        self._add(ex.ReturnExpr(self.scope_index, value), value)

    def bind(self, name: str, value: int, visibility: Visibility = "scope") -> None:
        self._bind(ex.AssignExpr(name, self.scope_index, value), self.block_index, visibility)

    def bind_in(self, scope: int, name: str, value: int) -> None:
        """Assign a name in an outer scope. The assignment may run at any time, so other values are kept too."""
        self._blocks.append(FormBlock(0, loop=False, start=0))
        self._bind(ex.AssignExpr(name, scope, value), len(self._blocks) - 1, "scope")
        if self.scope.kind == "function":
            binding = self.scopes[scope].bindings[name][-1]
            binding.writer, binding.always_runs = self.scope_index, not self.block_index and self.unit.complexity == 1

    def assign(self, name: str, value: int) -> None:
        """Assign a name in the nearest scope that has declared it so far, or else in the open scope."""
        index: int | None = self.scope_index
        while index is not None and name not in self.scopes[index].bindings:
            index = self.scopes[index].parent
        if index is None or index == self.scope_index:
            self.bind(name, value)
        else:
            self.bind_in(index, name, value)

    def import_all(self, owner: int) -> None:
        """Make all members of a module, namespace, class or instance visible in the open scope."""
        self.scope.wildcards.append(owner)

    def store(self, owner: int, name: str, value: int, node: Node) -> None:
        index = self._add(ex.StoreExpr(name, self.scope_index, node.start_point[0] + 1, owner, value), value)
        self._lists[name].append(index)
        receiver_type = self._find_receiver_type(self.expressions[owner])
        if receiver_type is None:
            self._lists[keys.STORE + name].append(index)
        else:
            self.scopes[receiver_type].stores.setdefault(name, []).append(index)
        self._bind_access_path(owner, "." + name, index)

    def store_item(self, owner: int, key: int, value: int) -> None:
        """Add `owner[key] = value`. With the key OPAQUE, this also represents `owner.append(value)`."""
        index = self._add(ex.StoreItemExpr(owner, key, value), value)
        self._lists[keys.ITEM_STORE + find_last_name(self.expressions.__getitem__, owner)].append(index)
        if step := format_key_step(self.expressions[key]):
            self._bind_access_path(owner, step, index)

    @contextmanager
    def block(self, *, loop: bool = False) -> Iterator[None]:
        """Open a block that may be skipped: one arm of a branch, or the body of a loop."""
        block = FormBlock(self.block_index, loop, len(self.expressions))
        self.block_index = len(self._blocks)
        self._blocks.append(block)
        try:
            yield
        finally:
            block.end, self.block_index = len(self.expressions), block.parent

    def count_branch(self) -> None:
        self.units[self.scope.unit].complexity += 1

    def move_to(self, scope: int, block: int) -> None:
        self.scope = self.scopes[scope]
        self.scope_index = scope
        self.block_index = block

    def finish(self, error_lines: Sequence[int] = ()) -> ParsedFile:
        for scope in self.scopes:
            self._index_scope(scope)
        units = []
        for unit, declaration in zip(self.units, self._declarations, strict=True):
            unit.docstring = unit.docstring[:DOCSTRING_LENGTH_MAX]
            units.append(FormUnit(unit.name, unit.qualified_name, unit.name_line, declaration))
        form = encode_form(self.expressions, self.scopes, self._blocks, units, self._lists, self._links)
        mentions = {key for key in self._lists if not key.startswith(keys.PRIVATE)}
        mentions.update(list_own_call_keys(self.expressions, self.scopes, self._lists))
        return ParsedFile(self.units, sorted(mentions), form, list(error_lines))

    def _index_scope(self, scope: FormScope) -> None:
        if scope.namespace is not None:
            self._index_members(scope, scope.namespace)
        if "extension" in scope.flags:
            self._lists[keys.RECEIVER + scope.name].append(scope.start)
        if "property" in scope.flags or "setter" in scope.flags:
            self._lists[keys.ACCESSOR + scope.name].append(scope.start)
        if scope.kind == "function" and "structural" in self.scopes[scope.parent or 0].flags:
            self._lists[keys.REQUIREMENT + scope.name].append(scope.start)

    def _index_members(self, scope: FormScope, namespace: str) -> None:
        for name, bindings in scope.bindings.items():
            for binding in bindings:
                if binding.visibility == "scope":
                    self._lists[keys.MEMBER + keys.join_names(namespace, name)].append(binding.expression)
                elif binding.visibility == "file" and self._is_definition(binding.expression):
                    self._lists[keys.FILE_MEMBER + keys.join_names(namespace, name)].append(binding.expression)

    def _is_definition(self, binding: int) -> bool:
        assignment = self.expressions[binding]
        return isinstance(assignment, ex.AssignExpr) and bool(
            assignment.unit or isinstance(self.expressions[assignment.value], ex.DefinitionExpr)
        )

    def _add_unit(self, kind: str, name: str, node: Node, name_node: Node | None, body: Node | None) -> int:
        """Add a symbol. The next expression must be its declaration."""
        source = self.source
        start = node.start_byte
        end = node.end_byte
        row, column = node.start_point
        end_row, end_column = node.end_point
        qualified_name = keys.join_names(self._prefixes[self.scope_index], name)[-QUALIFIED_NAME_LENGTH_MAX:]
        unit = Unit(
            kind,
            name,
            qualified_name,
            row + 1,
            max(row + 1, end_row + (end_column > 0)),
            start,
            end,
            self.scope.unit,
            row + 1,
        )
        text = source[start:end]
        header_start = start
        if name_node is not None and start <= name_node.start_byte < end:
            text = source[start : name_node.start_byte] + source[name_node.end_byte : end]
            name_row, name_column = name_node.start_point
            unit.name_line, header_start = name_row + 1, max(start, name_node.start_byte - name_column)
        indentation = _INDENTATION.match(source, start - column)
        unit.body_hash = hash_body(text, indentation[0] if indentation else b"")
        header = source[header_start : min(body.start_byte if body else end, header_start + 4 * SIGNATURE_LENGTH_MAX)]
        if body is None and b"=" in (first_line := header.partition(b"\n")[0]):
            header = first_line
        unit.signature = b" ".join(header.split()).decode(errors="replace")[:SIGNATURE_LENGTH_MAX].rstrip(":; ")
        self.units.append(unit)
        self._declarations.append(len(self.expressions))
        return len(self.units) - 1

    @contextmanager
    def _open(self, scope: FormScope) -> Iterator[int]:
        parent = scope.parent = self.scope_index
        scope.block = self.block_index
        scope.start = self._add(ex.DefinitionExpr(len(self.scopes)))
        if scope.kind in ("function", "class") and not scope.name.startswith("<"):
            self._lists[keys.DEFINITION + scope.name].append(scope.start)
        self.scopes.append(scope)
        self._prefixes.append(keys.join_names(self._prefixes[parent], scope.name)[-QUALIFIED_NAME_LENGTH_MAX:])
        self.move_to(len(self.scopes) - 1, 0)
        try:
            yield scope.start
        finally:
            scope.end = len(self.expressions)
            self.move_to(parent, scope.block)

    def _bind(self, assignment: ex.AssignExpr, block: int, visibility: Visibility) -> None:
        index = self._add(assignment, assignment.value)
        scope = self.scopes[assignment.scope]
        value = self.expressions[assignment.value]
        is_import = isinstance(value, ex.ImportExpr)
        if is_import and scope.namespace is not None:
            visibility = "file"
        scope.bindings.setdefault(assignment.name, []).append(NameBinding(index, block, visibility))
        if is_import or (scope.kind in ("module", "namespace") and not isinstance(value, ex.CallExpr)):
            if isinstance(value, ex.DefinitionExpr):
                original = self.scopes[value.scope].name
            else:
                original = find_last_name(self.expressions.__getitem__, assignment.value)
            if original and original != assignment.name:
                self._lists[keys.ALIAS + original].append(index)
            if is_import:
                self._lists.setdefault(assignment.name, [])

    def _bind_access_path(self, owner: int, step: str, store: int) -> None:
        """Bind `a.b` like a variable, so that a later read in the same scope sees only this value."""
        if path := split_access_path(self.expressions.__getitem__, owner):
            self.scope.bindings.setdefault("".join(path[1]) + step, []).append(
                NameBinding(store, self.block_index, "file")
            )

    def _find_receiver_type(self, owner: ex.Expression) -> int | None:
        """If an expression is `this` or `self`, return the scope of its class."""
        if isinstance(owner, ex.ReceiverExpr):
            return owner.scope
        if not isinstance(owner, ex.NameExpr):
            return None
        scope = self.scope
        while owner.name not in scope.bindings and scope.parent is not None:
            scope = self.scopes[scope.parent]
        is_receiver = any(first.kind == "receiver" and first.name == owner.name for first in scope.parameters[:1])
        return scope.parent if is_receiver else None


# Detection of method names that a file uses only on its own classes, as in `self.save()` or `Cart().save()`. Many
# classes have a `save` method. A search for the callers of one of them can skip such a file, unless the file's classes
# are related to that method's class. The rules here accept only cases that resolve the same way in any tree: a name
# that is assigned once, and a method that its class defines once, without decorators.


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
