"""Lowers what binds names in JavaScript: patterns, imports and exports."""

from tree_sitter import Node

from cortex.code.form import keys
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import code_children
from cortex.code.form.scopes import Visibility
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.javascript.types import JavaScriptTypeLowering

DEFAULT_EXPORT = "default"
# The name under which a CommonJS module binds what `require` gives.
MODULE_EXPORTS = keys.PRIVATE + "exports"


class JavaScriptBindingLowering(JavaScriptTypeLowering):
    """The handlers for imports and exports."""

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        # The top-level names that are exported as they are, and those that are exported under any name.
        self._visible_names: set[str] = set()
        self.exported_names: set[str] = set()
        self.is_module = False

    def on_program(self, node: Node) -> None:
        if b"exports" in self.source:
            self._bind_commonjs_exports(node)
        self.lower_children(node)
        if not self.is_module:
            return
        # A name may be exported below its declaration, so this is settled last.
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
        for part in code_children(clause):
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
            self.export(self.string_value(clause.children[-1]), self._import_source(node))
        for clause in find_children(node, "export_clause"):
            self._export_clause(node, clause)

    def lower_named(self, node: Node | None, name: str, declaration: Node, name_node: Node | None = None) -> int:
        """Lower a value that `declaration` gives a name."""
        raise NotImplementedError

    def export(self, name: str, value: int, node: Node | None = None) -> None:
        """Export the value of `node` as `name`."""
        self.builder.assign(name, value)
        self._visible_names.add(name)
        self.exported_names.add(name)
        self.mark_exported(node)

    def mark_exported(self, node: Node | None) -> None:
        """Note the declarations that an exported expression names."""
        self.is_module = True
        if node is None:
            return
        for part in code_children(node) if node.type == "object" else [node]:
            names = [part, *map(part.child_by_field_name, ("name", "key", "value"))]
            self.exported_names.update(self.text(name) for name in names if name and name.type.endswith("identifier"))

    def bind_pattern(self, node: Node | None, value: int, visibility: Visibility | None = "scope") -> None:
        """Declare the names of a pattern; with the visibility None, assign to them."""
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
        if visibility is None:
            self.builder.assign(name, value)
        else:
            self.builder.bind(name, value, visibility if self.builder.block_index else "scope")

    def _store_item(self, target: Node, value: int) -> None:
        owner, index = self.lower_field(target, "object"), target.child_by_field_name("index")
        self.builder.store_item(owner, self.lower(index), value)
        if index is not None and index.type == "string":
            self.builder.store(owner, self.string_value(index), value, index)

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
                member = self.builder.attribute(value, self.string_value(key), part)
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
                self.export(alias, self.builder.name(name, specifier), specifier)
            else:
                self._visible_names.add(name)
                self.mark_exported(specifier)

    def _read_specifier(self, specifier: Node) -> tuple[str, str]:
        name = self.string_value(specifier.child_by_field_name("name"))
        return name, self.string_value(specifier.child_by_field_name("alias")) or name

    def _import_source(self, statement: Node, name: str = "", at: Node | None = None) -> int:
        source = self.string_value(statement.child_by_field_name("source"))
        types_only = bool(find_children(statement, "type") or find_children(at, "type"))
        return self.builder.import_module(source, at or statement, name, types_only=types_only) if source else OPAQUE
