"""Lowers the items and paths of Rust."""

import re

from tree_sitter import Node

from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import code_children
from cortex.code.form.scopes import FormScope, ScopeFlag
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.typed.lowering import extend_unit
from cortex.code.languages.typed.nodes import field_of, find_child, first_child
from cortex.code.languages.typed.rust_expressions import RustExpressionLowering
from cortex.code.units import Unit

_TYPE_KINDS = {"enum_item": "enum", "trait_item": "trait"}
_PATH_ROOTS = frozenset({"crate", "$crate", "self", "super"})
_MODULE_PATH = re.compile(r"(?:\$?crate|self|super|std|core|alloc)(?:::[a-z_]\w*)*|::\w+")
# Attributes such as `#[serde(default = "port")]` name functions in strings.
_FUNCTION_IN_STRING = re.compile(r'\b(?:default|\w*with|\w+_if) *= *"(\w+)"')


class RustLowering(RustExpressionLowering):
    """Paths become imports as far as they name modules. A macro is bound with its exclamation mark."""

    comment_gaps = frozenset({"attribute_item"})
    exporting_modifiers = frozenset({"pub"})

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        # Modules that are reached through a name of this file: inline ones and imported ones.
        self._named_modules = {name.decode() for name in re.findall(rb"\bmod +(\w+) *\{", source)}

    def read_modifiers(self, node: Node) -> list[str]:
        return [self.text(find_child(node, "visibility_modifier"))]

    def find_annotations(self, node: Node) -> list[Node]:
        return [attribute for item in self._find_attribute_items(node) for attribute in code_children(item)]

    def _find_attribute_items(self, node: Node) -> list[Node]:
        items, previous = [], node.prev_sibling
        while previous is not None and (previous.type == "attribute_item" or previous.type.endswith("comment")):
            if previous.type == "attribute_item":
                items.append(previous)
            previous = previous.prev_sibling
        return items[::-1]

    def is_exported(self, node: Node, unit: Unit) -> bool:
        return super().is_exported(node, unit) or node.type == "enum_variant" or "macro_export" in unit.decorators

    def describe(self, unit: Unit, node: Node) -> None:
        super().describe(unit, node)
        if unit.decorators:
            extend_unit(unit, self._find_attribute_items(node)[0])

    def on_attribute(self, node: Node) -> None:
        self.lower_field(node, "arguments")
        for name in _FUNCTION_IN_STRING.findall(self.text(node)):
            self.builder.name(name, node)

    def lower_path(self, node: Node | None, owner: int | None = None) -> int:
        if node is not None and owner is None:
            text = self.text(node)
            if node.type == "bracketed_type":
                inner = first_child(node)
                return self.builder.class_of(self.lower_type(field_of(inner, "type") or inner))
            if text == "Self" or _MODULE_PATH.fullmatch(text):
                return self._lower_segments(text.removeprefix("::").split("::"), node)
        return super().lower_path(node, owner)

    def on_identifier(self, node: Node) -> int:
        return self.builder.receiver("class") if self.text(node) == "Self" else self.lower_name(node)

    def on_type_identifier(self, node: Node) -> int:
        if self.text(node) != "Self":
            return self.lower_named_type(node)
        return self.builder.scopes[self.builder.enclosing_type() or 0].extends or self.builder.receiver()

    def _lower_segments(self, segments: list[str], node: Node) -> int:
        """What a path names that starts at a module, a crate or a type."""
        head, modules = segments[0], self._enclosing_modules()
        if head in ("self", "super") and modules:
            levels = min(segments.count("super"), len(modules))
            segments = ["self", *segments[levels or 1 :]]
            if levels == len(modules):
                return self._import(segments, node)
            value = modules[levels].start
        elif head == "Self":
            value = self.builder.receiver("class")
        elif head[:1].isupper() or head in self._named_modules:
            value = self.builder.name(head, node)
        else:
            return self._import([head.removeprefix("$"), *segments[1:]], node)
        for segment in segments[1:]:
            value = self.builder.attribute(value, segment, node)
        return value

    def _import(self, segments: list[str], node: Node) -> int:
        if len(segments) == 1 or segments[-1] in _PATH_ROOTS:
            return self.builder.import_module("::".join(segments), node)
        return self.builder.import_module("::".join(segments[:-1]), node, segments[-1])

    def _enclosing_modules(self) -> list[FormScope]:
        """The open inline modules, innermost first."""
        modules, scope = [], self.builder.scope
        while scope.parent is not None:
            if scope.kind == "namespace":
                modules.append(scope)
            scope = self.builder.scopes[scope.parent]
        return modules

    def on_use_declaration(self, node: Node) -> None:
        self._use(field_of(node, "argument") or node, [])

    def _use(self, node: Node, prefix: list[str]) -> None:
        path = {"use_list": None, "use_wildcard": first_child(node)}.get(node.type, node)
        if node.type in ("scoped_use_list", "use_as_clause"):
            path = field_of(node, "path")
        segments = [*prefix, *self.text(path).replace("::", " ").split()]
        if len(segments) > 1 and segments[-1] == "self":
            segments.pop()
        if node.type.endswith("use_list"):
            for item in code_children(field_of(node, "list") or node):
                self._use(item, segments)
        elif segments and node.type == "use_wildcard":
            self.builder.import_all(self._lower_segments(segments, node))
        elif segments:
            name = self.field_text(node, "alias") or segments[-1]
            self.builder.bind(name, self._lower_segments(segments, node))
            if segments[0] in ("crate", "super") and name not in segments[:-1]:
                self._named_modules.add(name)

    def on_extern_crate_declaration(self, node: Node) -> None:
        name = self.field_text(node, "name")
        self.builder.bind(self.field_text(node, "alias") or name, self.builder.import_module(name, node))

    def on_mod_item(self, node: Node) -> None:
        name, body = self.field_text(node, "name"), field_of(node, "body")
        if body is None:
            specifier = "::".join(["self", *(scope.name for scope in reversed(self._enclosing_modules())), name])
            for attribute in self.find_annotations(node):
                if self.text(first_child(attribute)) == "path":
                    specifier = self.field_text(attribute, "value").strip('"')
            module = self.builder.import_module(specifier, node, types_only=True)
        else:
            with self.builder.namespace(name, node, body, shared=False) as module:
                self.describe(self.builder.unit, node)
                self.lower_children(body)
        self.builder.bind(name, module)

    def on_struct_item(self, node: Node) -> None:
        body = field_of(node, "body")
        with self.define_type(_TYPE_KINDS.get(node.type, "struct"), node, field_of(node, "name"), body):
            self.declare_type_parameters(self._read_generics(node))
            for base in filter(None, self.lower_each(field_of(node, "bounds"))):
                self.builder.add_base(base)
            derived = " ".join(self.builder.unit.decorators)
            for trait, function in (("Default", "default"), ("Clone", "clone"), ("Parser", "parse")):
                if trait in derived:
                    self.builder.bind(function, self.builder.generated_function(self.builder.own_instance()))
            self.lower(body)

    def on_ordered_field_declaration_list(self, node: Node, prefix: str = "") -> None:
        for position, field in enumerate(node.children_by_field_name("type")):
            self.builder.bind(f"{prefix}{position}", self.lower_type(field))

    def on_enum_variant(self, node: Node) -> None:
        body, prefix, value = field_of(node, "body"), self.field_text(node, "name") + ".", self.builder.own_instance()
        if body is not None:
            value = self.builder.generated_function(value)
            self.on_ordered_field_declaration_list(body, prefix)
            for field in find_children(body, "field_declaration"):
                self.builder.bind(prefix + self.field_text(field, "name"), self.lower_type_field(field))
        self.declare(node, field_of(node, "name"), value, kind="constant")

    def on_const_item(self, node: Node) -> None:
        kind = "constant" if node.type == "const_item" else ""
        self.declare(node, field_of(node, "name"), self.lower_type_field(node), self.lower_field(node, "value"), kind)

    def on_type_item(self, node: Node) -> None:
        aliased = field_of(node, "type") or field_of(node, "bounds")
        self.declare_alias(node, field_of(node, "name"), aliased, self._read_generics(node))
        if self.field_text(node, "name") == "Target" and self.builder.scope.kind == "extension":
            self.builder.forward_members(self.lower_type(aliased))

    def on_impl_item(self, node: Node) -> None:
        target, trait = field_of(node, "type"), field_of(node, "trait")
        while target is not None and target.type in ("reference_type", "dynamic_type"):
            target = field_of(target, "type") or field_of(target, "trait")
        with self.builder.extension(self.simple_name(target), OPAQUE):
            self.declare_type_parameters(self._read_generics(node))
            self.builder.scope.extends = self.lower_type(target)
            if trait is not None:
                self.builder.add_base(self.lower_type(trait))
            self.lower_field(node, "body")

    def on_function_item(self, node: Node) -> None:
        owner, body = self.builder.scope, field_of(node, "body")
        parameters = find_children(field_of(node, "parameters"), "parameter", "self_parameter")
        receiver = find_child(parameters[0], "self") if parameters else None
        implements_trait = owner.kind == "extension" and bool(owner.bases)
        # A trait can be implemented for an outside type, where only the name of a method leads to it.
        flags: list[ScopeFlag] = ["static"] if receiver is None else ["extension"] if implements_trait else []
        if implements_trait:
            flags.append("override")
        with self.define_function(self.function_kind, node, field_of(node, "name"), body, flags):
            self.builder.unit.exported |= implements_trait
            self.declare_type_parameters(self._read_generics(node))
            if receiver is not None:
                self.declare_parameter(receiver, None, "receiver", declared=owner.extends)
            for parameter in parameters[receiver is not None :]:
                self.declare_pattern_parameter(parameter)
            self.declare_result(field_of(node, "return_type"))
            if body is not None:
                self.lower_return(body)

    def on_macro_definition(self, node: Node) -> None:
        name = field_of(node, "name")
        with self.builder.function("macro", self.text(name), node, name, find_child(node, "{", "(")) as macro:
            self.describe(self.builder.unit, node)
            for rule in find_children(node, "macro_rule"):
                self.lower_tokens(field_of(rule, "right"))
        self.builder.bind(self.text(name) + "!", macro)

    def _read_generics(self, node: Node) -> dict[str, list[Node]]:
        bounds: dict[str, list[Node]] = {}
        for group in find_children(node, "type_parameters", "where_clause"):
            for parameter in find_children(group, "type_parameter", "where_predicate"):
                name = self.text(first_child(parameter))
                if name.isidentifier() and name != "Self":
                    bounds.setdefault(name, []).extend(code_children(field_of(parameter, "bounds")))
        return bounds

    on_enum_item = on_union_item = on_trait_item = on_struct_item
    on_static_item = on_field_declaration = on_const_item
    on_associated_type = on_type_item
    on_function_signature_item = on_function_item
