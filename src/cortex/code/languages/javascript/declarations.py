"""Lowering of the types, imports, exports and declarations of JavaScript and TypeScript."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from tree_sitter import Node

from cortex.code.form import keys
from cortex.code.form.expressions import CALL_SIGNATURES, GUARDED, GUARDED_RECEIVER, OPAQUE, OPTIONAL, SignatureExpr
from cortex.code.form.lowering import Lowering, list_code_children
from cortex.code.form.scopes import NameBinding, ScopeFlag, Visibility
from cortex.code.languages.comments import lower_doc_type, read_doc_comment, read_doc_types
from cortex.code.languages.expression_lowering import ExpressionLowering, find_children
from cortex.code.languages.javascript.conditions import Conditions
from cortex.code.units import TYPE_KINDS, Unit

SEQUENCE_TYPES = frozenset(
    {"Array", "ReadonlyArray", "Set", "ReadonlySet", "Iterable", "IterableIterator", "AsyncIterable", "Generator",
     "AsyncGenerator"}
)  # fmt: skip
MAPPING_TYPES = frozenset({"Map", "ReadonlyMap", "WeakMap", "Record"})
# These types are treated as their first type argument. A promise is treated as its awaited value.
_WRAPPER_TYPES = frozenset(
    {
        "Promise",
        "PromiseLike",
        "Awaited",
        "Readonly",
        "Partial",
        "Required",
        "NonNullable",
        "Pick",
        "Omit",
        "Exclude",
        "Extract",
        "NoInfer",
    }
)
_PRIMITIVE_TYPES = frozenset({"string", "number", "boolean", "symbol", "bigint"})
_EMPTY_TYPES = frozenset({"void", "never", "null", "undefined"})
DEFAULT_EXPORT = "default"
# The hidden name for a CommonJS module's `module.exports`.
MODULE_EXPORTS = keys.PRIVATE + "exports"
# The key under which the index finds a file by its `declare module "name"`.
DECLARED_MODULE_KEY = "module "
FUNCTIONS = frozenset({"arrow_function", "function_expression", "generator_function"})
# Library functions whose result is treated as the function passed to them.
WRAPPERS = frozenset({"memo", "forwardRef", "useCallback", "observer", "debounce", "throttle", "memoize"})
_CASTS = frozenset({"parenthesized_expression", "as_expression", "satisfies_expression"})
_SIGNATURES = frozenset({"function_signature", "method_signature"})
_STATEMENTS = frozenset(
    {"export_statement", "ambient_declaration", "expression_statement", "lexical_declaration", "variable_declaration"}
)
_METHOD_FLAGS: dict[str, ScopeFlag] = {"static": "class_method", "get": "property", "set": "setter"}
_PROTOTYPE_OWNER = re.compile(rb"(?<![\w$.])([\w$]++)\.prototype\b")
_CALL_SIGNATURES_MAX = 12
_INFERRED_TYPE = re.compile(r"\binfer\s+([\w$]+)")
_ASSIGNS_TO_THIS = re.compile(rb"\bthis\.\w+ ?=[^=]")


class JavaScriptDeclarationLowering(ExpressionLowering):
    """The base of `JavaScriptLowering`, which adds expressions and statements."""

    on_type_annotation = on_parenthesized_type = on_readonly_type = on_optional_type = Lowering.lower_last
    on_constraint = on_literal_type = Lowering.lower_last

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        # Two sets of top-level names: those exported under their own name, and those exported under any name.
        self._visible_names: set[str] = set()
        self.exported_names: set[str] = set()
        self.is_module = False
        # Whether top-level declarations are global: in a file without imports and exports, or in `declare global`.
        self._is_global = False
        # The meaning of `this`: "instance", "class", the name of a hidden variable, or "" if unknown.
        self.this = ""
        # The type variables in scope that are not bound as names, each with its position in the enclosing type alias.
        self._type_variables: dict[str, int | None] = {}
        # The result types of the overload signatures above the next function.
        self._overload_results: list[int] = []
        # The subjects and types of the predicates, such as `item is Cart`, in the next function's signatures.
        self._predicates: list[tuple[str, int]] = []
        self._last_predicate = ("", OPAQUE)
        self.conditions = Conditions(self.builder)
        owners = _PROTOTYPE_OWNER.findall(source) if b".prototype" in source else ()
        self.constructor_functions = {name.decode() for name in owners}

    # Types from TypeScript and JSDoc. Each is lowered to a value of that type.

    def on_type_query(self, node: Node) -> int:
        return self.builder.call(self.lower_last(node), [], node, kind="type_of")

    def on_type_identifier(self, node: Node) -> int:
        return self._lower_named_type(self.text(node), node)

    on_nested_type_identifier = on_type_identifier

    def on_predefined_type(self, node: Node) -> int:
        name = self.text(node)
        return OPAQUE if name in ("any", "unknown", "object") else self._lower_named_type(name, node)

    def on_type_predicate(self, node: Node) -> None:
        self._last_predicate = self.field_text(node, "name"), self.lower_field(node, "type")

    def _collect_predicate(self, function: Node) -> None:
        """Keep the predicate of a function whose result type was just lowered."""
        result = function.child_by_field_name("return_type")
        if result is not None and result.type != "type_annotation" and " is " in self.text(result):
            self._predicates.append(self._last_predicate)

    def _bind_predicates(self, predicates: Sequence[tuple[str, int]]) -> None:
        names = {one.name: f"{GUARDED}{position}" for position, one in enumerate(self.builder.scope.parameters)}
        for subject, value in predicates:
            self.builder.bind(names.get(subject, GUARDED_RECEIVER), value)

    def on_this_type(self, node: Node) -> int:
        return self.builder.receiver()

    def on_generic_type(self, node: Node) -> int:
        arguments = self.lower_each(node.child_by_field_name("type_arguments")) or [OPAQUE]
        return self.apply_type(self.field_text(node, "name"), arguments, node)

    def on_array_type(self, node: Node) -> int:
        return self.builder.collection("Array", self.lower_last(node))

    def on_tuple_type(self, node: Node) -> int:
        items = [self.lower(item.child_by_field_name("type") or item) for item in list_code_children(node)]
        return self.builder.sequence("Array", items)

    def on_union_type(self, node: Node) -> int:
        return self.builder.union(self.lower_each(node))

    on_intersection_type = on_union_type

    def on_conditional_type(self, node: Node) -> int:
        self.lower_field(node, "left")
        self.lower_field(node, "right")
        with self._use_type_variables(dict.fromkeys(_INFERRED_TYPE.findall(self.field_text(node, "right")))):
            return self.builder.union([self.lower_field(node, "consequence"), self.lower_field(node, "alternative")])

    def on_lookup_type(self, node: Node) -> int:
        owner = self.lower(node.named_child(0))
        key = node.named_children[-1]
        if key.type == "literal_type" and not self.text(key).isdigit():
            member = self.builder.attribute(owner, self.read_unquoted(key), node)
            return self.builder.call(member, [], node, kind="type_of")
        return self.builder.subscript(owner, self.lower(key))

    def on_function_type(self, node: Node) -> int:
        with self._use_type_variables(dict.fromkeys(self._list_type_parameters(node))):
            parameters = [
                self.lower_field(one, "type") for one in list_code_children(node.child_by_field_name("parameters"))
            ]
            return self.builder.function_type(parameters, self.lower_field(node, "return_type"))

    on_call_signature = on_construct_signature = on_function_type

    def on_object_type(self, node: Node) -> int:
        pairs = []
        for member in list_code_children(node):
            if member.type == "index_signature":
                return self._lower_index_signature(member)
            is_method = member.child_by_field_name("parameters")
            value = self.on_function_type(member) if is_method else self.lower_field(member, "type")
            pairs.append((self.builder.constant("string", self.field_text(member, "name")), value))
        return self.builder.mapping("Object", pairs)

    def _lower_index_signature(self, member: Node) -> int:
        """Lower a record. A mapped type that only changes modifiers, `{ [K in keyof T]?: T[K] }`, is treated as `T`."""
        clause = next(iter(find_children(member, "mapped_type_clause")), None)
        if clause is None:
            return self.builder.collection("Record", self.lower_field(member, "type"), OPAQUE)
        key = self.field_text(clause, "name")
        source = clause.child_by_field_name("type")
        with self._use_type_variables({key: None}):
            value = self.lower_field(member, "type")
            self.lower_field(clause, "alias")
        if source is not None and source.type == "index_type_query":
            original = self.lower_last(source)
            if self.field_text(member, "type").lstrip("?+-: ") == f"{self.text(source.children[-1])}[{key}]":
                return original
        else:
            self.lower(source)
        return self.builder.collection("Record", value, OPAQUE)

    def _list_type_parameters(self, node: Node) -> list[str]:
        return [self.field_text(one, "name") for one in list_code_children(node.child_by_field_name("type_parameters"))]

    @contextmanager
    def _use_type_variables(self, variables: Mapping[str, int | None]) -> Iterator[None]:
        outer = self._type_variables
        self._type_variables = {**self._type_variables, **variables}
        try:
            yield
        finally:
            self._type_variables = outer

    def on_type_parameters(self, node: Node) -> None:
        for parameter in find_children(node, "type_parameter"):
            self.lower_field(parameter, "value")
            self.builder.type_parameter(self.field_text(parameter, "name"), self.lower_field(parameter, "constraint"))

    def on_as_expression(self, node: Node) -> int:
        value, *declared = self.lower_each(node)
        return self.builder.declared(declared[0], value) if declared else value

    def on_type_assertion(self, node: Node) -> int:
        return self.builder.declared(self.lower_last(node.children[0]), self.lower(node.children[-1]))

    def on_satisfies_expression(self, node: Node) -> int:
        return self.lower_each(node)[0]

    on_instantiation_expression = on_satisfies_expression

    def apply_type(self, name: str, arguments: Sequence[int], node: Node) -> int:
        if name in _WRAPPER_TYPES:
            return arguments[0]
        if name in SEQUENCE_TYPES:
            return self.builder.collection(name, arguments[0])
        if name in MAPPING_TYPES:
            return self.builder.collection(name, arguments[-1], arguments[0])
        if name == "ReturnType":
            return self.builder.call(arguments[0], [], node, kind="result")
        if name == "InstanceType":
            return self.builder.instance(arguments[0])
        return self.builder.instance(self.lower_dotted_name(name, node, is_type=True), arguments)

    def lower_annotation(self, node: Node, field: str, doc_type: str = "") -> tuple[int, str]:
        """Return the value and text of the type annotation in `field`, falling back to `doc_type`."""
        if annotation := node.child_by_field_name(field):
            return self.lower(annotation), self.text(annotation).lstrip(": ")
        return lower_doc_type(self.builder, doc_type, lambda name: self._lower_named_type(name, node)), doc_type

    def _lower_named_type(self, name: str, node: Node) -> int:
        if name in _PRIMITIVE_TYPES:
            return self.builder.constant(name)
        if name in _EMPTY_TYPES:
            return self.lower_null(node)
        if name in self._type_variables:
            position = self._type_variables[name]
            return OPAQUE if position is None else self.builder.alias_parameter(position)
        return self.builder.instance(self.lower_dotted_name(name, node, is_type=True))

    # Imports, exports and destructuring patterns

    def on_program(self, node: Node) -> None:
        self._is_global = not find_children(node, "import_statement", "export_statement")
        if b"exports" in self.source:
            self._bind_commonjs_exports(node)
        self.lower_children(node)
        if not self.is_module:
            return
        self.builder.mark_as_module()
        # A name may be exported after its declaration, so visibility is set last.
        for name, bindings in self.builder.scope.bindings.items():
            if name not in self._visible_names:
                for binding in bindings:
                    binding.visibility = "file" if binding.visibility == "scope" else binding.visibility
        for unit in self.builder.units[1:]:
            unit.exported &= unit.qualified_name.partition(".")[0] in self.exported_names

    def on_import_statement(self, node: Node) -> None:
        self.is_module = True
        clause = next(iter(find_children(node, "import_clause", "import_require_clause")), None)
        if clause is not None and clause.type == "import_require_clause":
            self.bind_pattern(clause.children[0], self._import_source(clause), "file")
            return
        if clause is None:
            self._import_source(node)
        for part in list_code_children(clause):
            if part.type == "identifier":
                self.bind_pattern(part, self._import_source(node, DEFAULT_EXPORT))
            elif part.type == "namespace_import":
                self.bind_pattern(part.children[-1], self._import_source(node))
            for specifier in find_children(part, "import_specifier"):
                name, alias = self._read_specifier(specifier)
                self.builder.bind(alias, self._import_source(node, name, specifier))

    def on_export_statement(self, node: Node) -> None:
        self.is_module = True
        declaration = node.child_by_field_name("declaration")
        if find_children(node, "default"):
            exported = declaration or node.child_by_field_name("value")
            self.export(DEFAULT_EXPORT, self.lower_named(exported, DEFAULT_EXPORT, node), exported)
        elif declaration is not None:
            self._export_declaration(declaration)
        elif find_children(node, "="):
            self.export(MODULE_EXPORTS, self.lower_last(node), node.named_child(0))
        elif find_children(node, "*"):
            self.builder.import_all(self._import_source(node))
        for clause in find_children(node, "namespace_export"):
            self.export(self.read_unquoted(clause.children[-1]), self._import_source(node))
        for clause in find_children(node, "export_clause"):
            self._export_clause(node, clause)

    def export(self, name: str, value: int, node: Node | None = None) -> None:
        self.builder.assign(name, value)
        self._visible_names.add(name)
        self.exported_names.add(name)
        self.mark_exported(node)

    def mark_exported(self, node: Node | None) -> None:
        self.is_module = True
        if node is None:
            return
        for part in list_code_children(node) if node.type == "object" else [node]:
            names = [part, *map(part.child_by_field_name, ("name", "key", "value"))]
            self.exported_names.update(self.text(name) for name in names if name and name.type.endswith("identifier"))

    def bind_pattern(self, node: Node | None, value: int, visibility: Visibility | None = "scope") -> None:
        """Declare the names in a pattern. If `visibility` is None, assign to them instead."""
        if node is None:
            return
        if node.type in ("identifier", "shorthand_property_identifier_pattern"):
            self.bind_name(self.text(node), value, visibility)
        elif node.type in ("assignment_pattern", "object_assignment_pattern"):
            value = self.builder.union([value, self.lower_field(node, "right")])
            self.bind_pattern(node.child_by_field_name("left"), value, visibility)
        elif node.type in ("object_pattern", "array_pattern"):
            self._destructure(node, value, visibility)
        elif node.type == "member_expression":
            self.builder.store(self.lower_field(node, "object"), self.field_text(node, "property"), value, node)
        elif node.type == "subscript_expression":
            self._store_item(node, value)
        else:
            self.lower(node)

    def bind_name(self, name: str, value: int, visibility: Visibility | None) -> None:
        self.conditions.note_assignment(name)
        if visibility is None:
            self.builder.assign(name, value)
        else:
            self.builder.bind(name, value, visibility if self.builder.block_index else "scope")

    def _store_item(self, target: Node, value: int) -> None:
        owner = self.lower_field(target, "object")
        index = target.child_by_field_name("index")
        self.builder.store_item(owner, self.lower(index), value)
        if index is not None and index.type == "string":
            self.builder.store(owner, self.read_unquoted(index), value, index)

    def _destructure(self, pattern: Node, value: int, visibility: Visibility | None) -> None:
        position = 0
        for part in pattern.children:
            position += part.type == ","
            if not part.is_named or part.is_extra:
                continue
            if part.type == "rest_pattern":
                self.bind_pattern(part.children[-1], value, visibility)
            elif pattern.type == "array_pattern":
                self.bind_pattern(part, self.builder.element(value, position), visibility)
            else:
                key = part.children[0] if part.child_count else part
                member = self.builder.attribute(value, self.read_unquoted(key), part)
                self.bind_pattern(part.child_by_field_name("value") or part, member, visibility)

    def _bind_commonjs_exports(self, program: Node) -> None:
        if not find_children(program, "export_statement"):
            self.builder.bind(MODULE_EXPORTS, self.builder.mapping("Object", []))
            self._visible_names.add(MODULE_EXPORTS)

    def _export_declaration(self, declaration: Node) -> None:
        self.lower(declaration)
        pending = [] if self.builder.scope_index else [declaration]
        while pending:
            node = pending.pop()
            if "identifier" in node.type:
                name = self.text(node).partition(".")[0]
                self._visible_names.add(name)
                self.exported_names.add(name)
            else:
                name_node = node.child_by_field_name("name")
                pending += [name_node] if name_node else node.named_children

    def _export_clause(self, statement: Node, clause: Node) -> None:
        for specifier in find_children(clause, "export_specifier"):
            name, alias = self._read_specifier(specifier)
            if statement.child_by_field_name("source"):
                self.export(alias, self._import_source(statement, name, specifier))
            elif alias != name:
                local = self.builder.scope.bindings.get(alias, [])[-1:]
                self.export(alias, self.builder.name(name, specifier), specifier)
                # An export does not replace what its name means inside the file.
                for binding in local:
                    self.builder.scope.bindings[alias].append(NameBinding(binding.expression, binding.block, "file"))
            else:
                self._visible_names.add(name)
                self.mark_exported(specifier)

    def _read_specifier(self, specifier: Node) -> tuple[str, str]:
        name = self.read_unquoted(specifier.child_by_field_name("name"))
        return name, self.read_unquoted(specifier.child_by_field_name("alias")) or name

    def _import_source(self, statement: Node, name: str = "", at: Node | None = None) -> int:
        source = self.read_unquoted(statement.child_by_field_name("source"))
        types_only = bool(find_children(statement, "type") or find_children(at, "type"))
        return self.builder.import_module(source, at or statement, name, types_only=types_only) if source else OPAQUE

    # Functions, classes, interfaces and variables

    @contextmanager
    def use_this(self, this: str) -> Iterator[None]:
        outer = self.this
        self.this = this
        try:
            yield
        finally:
            self.this = outer

    def on_this(self, node: Node) -> int:
        if self.this in ("instance", "class"):
            return self.builder.receiver("class" if self.this == "class" else "instance")
        return self.builder.name(self.this, node) if self.this else OPAQUE

    def on_arrow_function(self, node: Node) -> int:
        name = self.field_text(node, "name")
        return self.lower_function(node, "function" if name else "lambda", name, node)

    on_function_expression = on_generator_function = on_arrow_function

    def on_function_declaration(self, node: Node) -> int:
        if self._is_overload(node):
            self._add_overload(node)
            return OPAQUE
        name = self.field_text(node, "name")
        value = self._lower_function_or_constructor(node, name, node, None)
        self.bind_merged(name, value)
        return value

    on_generator_function_declaration = on_function_signature = on_function_declaration

    def on_method_definition(self, node: Node) -> None:
        if self._is_overload(node):
            self._add_overload(node)
            return
        name = self.read_unquoted(node.child_by_field_name("name"))
        flags = self.read_flags(node)
        kind = "constructor" if name == "constructor" else "property" if {"property", "setter"} & {*flags} else "method"
        this = "class" if "class_method" in flags else "instance"
        self.bind_merged(name, self.lower_function(node, kind, name, node, this=this, flags=flags))

    on_method_signature = on_abstract_method_signature = on_method_definition

    def on_field_definition(self, node: Node) -> None:
        with self.use_this("class" if find_children(node, "static") else "instance"):
            self._declare(node, node.child_by_field_name("name") or node.child_by_field_name("property"), "field")

    on_public_field_definition = on_property_signature = on_enum_assignment = on_field_definition

    def on_class_static_block(self, node: Node) -> None:
        with self.use_this("class"):
            self.lower_children(node)

    def on_class(self, node: Node) -> int:
        return self._lower_type(node, "class", self.field_text(node, "name") or "<class>", node)

    def on_class_declaration(self, node: Node) -> int:
        kind = node.type.removeprefix("abstract_").partition("_")[0]
        name = self.field_text(node, "name")
        value = self._lower_type(node, kind, name, node)
        self.bind_merged(name, value)
        if kind in ("interface", "type") and not self.builder.scope_index and self._is_global:
            self.builder.mention(keys.GLOBAL_TYPE + name)
            self.builder.bind(keys.GLOBAL_TYPE + name, value)
        return value

    def on_ambient_declaration(self, node: Node) -> None:
        outer = self._is_global
        self._is_global = self._is_global or bool(find_children(node, "global"))
        self.lower_children(node)
        self._is_global = outer

    on_abstract_class_declaration = on_interface_declaration = on_enum_declaration = on_class_declaration

    def on_type_alias_declaration(self, node: Node) -> None:
        name = node.child_by_field_name("name")
        value = node.child_by_field_name("value")
        if value is not None and value.type == "object_type" and not find_children(value, "index_signature"):
            self.on_class_declaration(node)
            return
        for parameter in list_code_children(node.child_by_field_name("type_parameters")):
            self.lower_field(parameter, "constraint")
            self.lower_field(parameter, "value")
        with self._use_type_variables({one: position for position, one in enumerate(self._list_type_parameters(node))}):
            aliased = self.builder.type_of(self.lower(value))
            statement = find_statement(node)
        with self.merge_bindings(self.text(name)):
            self._set_metadata(self.builder.variable("type", self.text(name), aliased, statement, name), statement)

    def on_internal_module(self, node: Node) -> None:
        name = self.read_unquoted(node.child_by_field_name("name"))
        body = node.child_by_field_name("body")
        with self.builder.namespace(name, find_statement(node), body, shared=False) as value:
            self.lower_children(body)
        if node.type == "module" and self.field_text(node, "name") != name and self._is_global:
            # An import of the module that this file declares resolves to this file.
            self.builder.import_all(value)
            self.builder.mention(DECLARED_MODULE_KEY + name)
        outermost, *inner = name.split(".")
        for member in reversed(inner):
            value = self.builder.mapping("Object", [(self.builder.constant("string", member), value)])
        self.bind_merged(outermost, value)

    on_module = on_internal_module

    def on_lexical_declaration(self, node: Node) -> None:
        for declarator in list_code_children(node):
            if declarator.type == "variable_declarator":
                self._declare(declarator, declarator.child_by_field_name("name"), node.children[0].type)
            else:
                self.lower(declarator)

    on_variable_declaration = on_lexical_declaration

    def on_decorator(self, node: Node) -> None:
        self.builder.call(self.lower_last(node), [OPAQUE], node)

    def lower_named(
        self, node: Node | None, name: str, declaration: Node, name_node: Node | None = None, this: str = ""
    ) -> int:
        definition = self.find_definition(node)
        if node is None or node.type == "assignment_expression":
            return self.lower(node)
        if definition is None:
            qualifies = name != DEFAULT_EXPORT and (node.type == "object" or self.builder.scope.kind != "function")
            with self.builder.qualifier(name if qualifies else ""):
                return self.lower(node)
        if name == DEFAULT_EXPORT:
            name = self.field_text(definition, "name") or name
        self._lower_wrappers(node, definition)
        if definition.type == "class":
            return self._lower_type(definition, "class", name, declaration, name_node)
        if this:
            flags: list[ScopeFlag] = ["class_method"] if this == "class" else []
            return self.lower_function(definition, "method", name, declaration, name_node, this=this, flags=flags)
        return self._lower_function_or_constructor(definition, name, declaration, name_node)

    def find_definition(self, node: Node | None) -> Node | None:
        """Find the function or class in an expression, looking through casts and wrappers such as `memo`."""
        while node is not None and node.type not in FUNCTIONS and node.type != "class":
            if node.type == "call_expression" and self.field_text(node, "function").removeprefix("React.") in WRAPPERS:
                node = node.child_by_field_name("arguments")
            elif node.type not in _CASTS:
                return None
            node = next(iter(list_code_children(node)), None)
        return node

    def read_flags(self, method: Node) -> list[ScopeFlag]:
        flags = [_METHOD_FLAGS[keyword.type] for keyword in find_children(method, *_METHOD_FLAGS)]
        is_private = "private" in map(self.text, find_children(method, "accessibility_modifier"))
        return [*flags, "private"] if is_private else flags

    def lower_function(
        self,
        node: Node,
        kind: str,
        name: str,
        declaration: Node,
        name_node: Node | None = None,
        *,
        this: str = "",
        flags: Sequence[ScopeFlag] = (),
        passed: Sequence[int] = (),
    ) -> int:
        """Lower a function to a symbol that spans `declaration`. `passed` are the arguments that a library supplies."""
        builder = self.builder
        body = node.child_by_field_name("body")
        own_name = node.child_by_field_name("name")
        statement = find_statement(declaration) if name else node
        decorators = self._lower_decorators(declaration) if kind in ("method", "property") else ()
        with (
            builder.function(kind, name, statement, name_node or own_name, body, flags) as value,
            self.use_this(self.this if node.type == "arrow_function" else this),
        ):
            if kind not in ("lambda", "test"):
                self._set_metadata(builder.unit, statement, decorators)
            if own_name and node.type in FUNCTIONS:
                builder.bind(self.text(own_name), value)
            self._lower_signature(node, passed)
            if body is None or body.type == "statement_block":
                self.lower_children(body)
            else:
                builder.add_return(self.lower(body))
        return value

    def _lower_signature(self, node: Node, passed: Sequence[int]) -> None:
        doc_types = read_doc_types(self.builder.unit.docstring)
        overloads = self._overload_results
        self._overload_results = []
        self.lower_field(node, "type_parameters")
        single = node.child_by_field_name("parameter")
        values = iter(passed)
        for parameter in [single] if single else list_code_children(node.child_by_field_name("parameters")):
            self._lower_parameter(parameter, doc_types, next(values, OPAQUE))
        result, text = self.lower_annotation(node, "return_type", doc_types.get("", ""))
        self.builder.declare_result(self.builder.union(overloads) if overloads and not result else result, text)
        if text:
            self._collect_predicate(node)
        if self._predicates:
            self._bind_predicates(self._predicates)
            self._predicates = []

    def _lower_parameter(self, node: Node, doc_types: dict[str, str], passed: int) -> None:
        builder = self.builder
        pattern = node.child_by_field_name("pattern") or node.child_by_field_name("left") or node
        default = node.child_by_field_name("value") or node.child_by_field_name("right")
        name = " ".join(self.text(pattern).removeprefix("...").split())
        declared, type_text = self.lower_annotation(node, "type", doc_types.get(name, ""))
        if pattern.type == "this":
            self.this = name
            builder.bind(name, declared)
            return
        for decorator in find_children(node, "decorator"):
            self.lower(decorator)
        self.conditions.note_assignment(name)
        is_rest = pattern.type == "rest_pattern"
        is_optional = node.type == "optional_parameter"
        value = builder.parameter(
            name,
            "rest" if is_rest else "positional",
            declared=builder.element(declared) if is_rest and declared else declared or passed,
            default=self.lower(default) if default else self.lower_null(node) if is_optional else None,
            type_text=type_text,
            default_text=self.text(default),
        )
        if pattern.type in ("object_pattern", "array_pattern"):
            self.bind_pattern(pattern, value)
        elif find_children(node, "accessibility_modifier", "readonly", "override_modifier"):
            builder.store(builder.receiver(), name, builder.name(name, node), node)

    def _lower_function_or_constructor(self, node: Node, name: str, declaration: Node, name_node: Node | None) -> int:
        """Lower a function. Treat it as a class if it has a prototype, or is capitalized and assigns to `this`."""
        fills_this = name[:1].isupper() and _ASSIGNS_TO_THIS.search(self.source, node.start_byte, node.end_byte)
        if node.type == "arrow_function" or not (fills_this or name in self.constructor_functions):
            return self.lower_function(node, "function", name, declaration, name_node)
        self.constructor_functions.add(name)
        statement = find_statement(declaration)
        body = node.child_by_field_name("body")
        name_node = name_node or node.child_by_field_name("name")
        with self.builder.type_definition("class", name, statement, name_node, body) as value:
            self._set_metadata(self.builder.unit, statement)
            constructor = self.lower_function(node, "constructor", "constructor", statement, name_node, this="instance")
            self.builder.bind("constructor", constructor)
        return value

    def _lower_type(self, node: Node, kind: str, name: str, declaration: Node, name_node: Node | None = None) -> int:
        statement = find_statement(declaration)
        body = node.child_by_field_name("body") or node.child_by_field_name("value")
        decorators = self._lower_decorators(node) or self._lower_decorators(statement)
        flags: list[ScopeFlag] = ["structural"] if kind in ("interface", "type") else []
        name_node = name_node or node.child_by_field_name("name")
        with self.builder.type_definition(kind, name, statement, name_node, body, flags) as value:
            self._set_metadata(self.builder.unit, statement, decorators)
            self.lower_field(node, "type_parameters")
            for heritage in find_children(node, "class_heritage", "extends_type_clause"):
                self._add_bases(heritage)
            self._lower_members(body)
        return value

    def _lower_members(self, body: Node | None) -> None:
        signatures = []
        for member in list_code_children(body):
            if member.type == "property_identifier":
                self._declare(member, member, "field")
            elif member.type == "call_signature":
                signatures.append(self.lower(member))
            elif member.type != "decorator":
                self.lower(member)
            if member.type in ("property_signature", "method_signature") and find_children(member, "?"):
                self.builder.bind(OPTIONAL + self.read_unquoted(member.child_by_field_name("name")), OPAQUE)
        if signatures:
            self.builder.bind(CALL_SIGNATURES, self.builder.union(signatures[:_CALL_SIGNATURES_MAX]))

    def _add_bases(self, clause: Node) -> None:
        for base in list_code_children(clause):
            if base.type == "implements_clause":
                self._add_bases(base)
            elif base.type == "extends_clause":
                value = self.lower_field(base, "value")
                arguments = self.lower_each(base.child_by_field_name("type_arguments"))
                self.builder.add_base(self.builder.instance(value, arguments) if arguments else value)
            else:
                self.builder.add_base(self.lower(base))

    def _declare(self, node: Node, target: Node | None, keyword: str) -> None:
        builder = self.builder
        initial = node.child_by_field_name("value")
        is_field = keyword == "field"
        name = "" if target is None or target.type.endswith("pattern") else self.read_unquoted(target)
        value = self._lower_initial_value(node, name, target, this=self.this if is_field else "")
        if self.find_definition(initial) and is_field:
            builder.bind(name, value)
            return
        is_local = builder.scope.kind == "function" or builder.block_index
        is_import = initial is not None and self.source.startswith(b"require(", initial.start_byte)
        if is_local or is_import or not name or self.find_definition(initial):
            self.bind_pattern(target, value, "scope" if keyword == "var" else "block")
            return
        kind = {"field": "field", "const": "constant"}.get(keyword, "variable")
        statement = find_statement(node)
        decorators = self._lower_decorators(node)
        with self.merge_bindings(name):
            self._set_metadata(builder.variable(kind, name, value, statement, target), statement, decorators)
        if initial is not None and self.source.startswith((b"exports =", b"module.exports"), initial.start_byte):
            self.mark_exported(target)

    def _lower_initial_value(self, node: Node, name: str, target: Node | None, this: str) -> int:
        initial = node.child_by_field_name("value")
        declared = self.lower_field(node, "type")
        if initial is None:
            return declared if node.child_by_field_name("type") else self.lower_null(node)
        value = self.lower_named(initial, name, node, target, this)
        typed = self.builder.declared(declared, value)
        # A function or non-empty object is more precise than its declared type. That type only types its parameters.
        is_explicit = self.find_definition(initial) or (initial.type == "object" and initial.named_child_count)
        return value if is_explicit else typed

    def _lower_wrappers(self, node: Node, definition: Node) -> None:
        if node != definition:
            for child in node.named_children:
                if child.start_byte <= definition.start_byte < child.end_byte:
                    self._lower_wrappers(child, definition)
                elif node.type == "call_expression" and child.start_byte == node.start_byte:
                    self.builder.call(self.lower(child), [OPAQUE], node)
                else:
                    self.lower(child)

    def _lower_decorators(self, node: Node) -> list[Node]:
        decorators = find_children(node, "decorator")
        # TypeScript's grammar puts the decorators of a method before it, not inside it.
        previous = node.prev_named_sibling if node.type == "method_definition" else None
        while previous is not None and previous.type in ("decorator", "comment"):
            decorators[:0] = [previous] if previous.type == "decorator" else []
            previous = previous.prev_named_sibling
        for decorator in decorators:
            self.lower(decorator)
        return decorators

    def _set_metadata(self, unit: Unit, statement: Node, decorators: Sequence[Node] = ()) -> None:
        unit.docstring = read_doc_comment(self.source, statement, frozenset({"decorator"}))
        unit.decorators = tuple(self.text(decorator).removeprefix("@") for decorator in decorators)
        modifiers = map(self.text, find_children(statement, "accessibility_modifier"))
        is_local = self.builder.units[unit.parent or 0].kind not in ("module", "namespace", *TYPE_KINDS)
        unit.exported = not (is_local or unit.name.startswith("#") or "private" in modifiers)
        if decorators and decorators[0].start_byte < unit.start_byte:
            unit.start_byte, unit.line = decorators[0].start_byte, decorators[0].start_point[0] + 1

    def _add_overload(self, node: Node) -> None:
        signature = self.builder.expressions[self.on_function_type(node)]
        assert isinstance(signature, SignatureExpr)
        self._overload_results.append(signature.result)
        self._collect_predicate(node)

    def _is_overload(self, node: Node) -> bool:
        following = find_statement(node).next_named_sibling if node.type in _SIGNATURES else None
        while following is not None and following.type in ("comment", "decorator"):
            following = following.next_named_sibling
        while following is not None and following.type in _STATEMENTS:
            following = following.named_children[-1]
        is_function = following is not None and following.type.startswith(("function", "method", "generator"))
        return is_function and self.field_text(following or node, "name") == self.field_text(node, "name")


def find_statement(node: Node) -> Node:
    """Return the statement around a declaration, including keywords such as `export const`."""
    while (parent := node.parent) is not None and parent.type in _STATEMENTS:
        if parent.type != "export_statement" and parent.named_child_count > 1:
            break
        node = parent
    return node
