"""Lowering of a component's scripts, including Vue's Options API and Svelte's stores."""

from collections.abc import Iterator
from contextlib import contextmanager

from tree_sitter import Node

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import list_code_children
from cortex.code.languages.component_names import TAG_SPECIFIER, to_pascal_case
from cortex.code.languages.components.markup import read_value
from cortex.code.languages.components.parsing import ComponentSource, Script
from cortex.code.languages.expression_lowering import find_children
from cortex.code.languages.javascript.declarations import DEFAULT_EXPORT, FUNCTIONS
from cortex.code.languages.javascript.lowering import JavaScriptLowering

# The scope of the component, which holds all code of the file.
COMPONENT_SCOPE = 1
# The hidden variable for the `this` of a Vue component.
INSTANCE = keys.PRIVATE + "instance"

_RUNES = frozenset({"$state", "$derived", "$effect", "$props", "$bindable", "$inspect", "$host"})
# Functions whose result is treated as their argument.
_TRANSPARENT = frozenset({"$state", "$state.raw", "$derived", "reactive", "shallowReactive", "markRaw"})
_CASTS = ("parenthesized_expression", "as_expression", "satisfies_expression")
_MEMBER_OPTIONS = ("methods", "computed", "filters")
_CALLEE_BYTES_MAX = 40


class ComponentScriptLowering(JavaScriptLowering):
    """The base of `ComponentLowering`, which adds the template."""

    def __init__(self, component: ComponentSource) -> None:
        super().__init__(component.source)
        self.component = component
        self.is_module = True
        # The names that other files can reach: by an import, or on an instance of the component.
        self.shared_names: set[str] = set()
        # The members of a Vue component that is defined by options. If it is open, it has others that are not known.
        self.members: set[str] = set()
        self.computed: set[str] = set()
        self.has_open_members = False

    @contextmanager
    def lower_as_top_level(self) -> Iterator[None]:
        """Treat the open function like a file, so that its variables become symbols."""
        scope = self.builder.scope
        scope.kind = "namespace"
        try:
            yield
        finally:
            scope.kind = "function"

    def is_declared(self, name: str) -> bool:
        return name in self.builder.scopes[COMPONENT_SCOPE].bindings

    def declare_in_component(self, name: str, value: int) -> None:
        builder = self.builder
        position = builder.scope_index, builder.block_index
        builder.move_to(COMPONENT_SCOPE, 0)
        builder.bind(name, value)
        builder.move_to(*position)

    def lower_script(self, script: Script) -> None:
        builder = self.builder
        tag = script.tag
        for attribute in tag.attributes if tag else ():
            if attribute.name in ("generic", "generics") and attribute.value:
                wrapper = self.component.parse_code(attribute.value, "type_parameters")
                self.lower(wrapper and wrapper.child_by_field_name("type_parameters"))
        if tag and (source := read_value(self.source, tag, "src")).startswith((".", "@", "~", "$")):
            is_definition = self.component.language == "vue"
            value = builder.import_module(source, self.component.locate(tag.start), DEFAULT_EXPORT * is_definition)
            if is_definition:
                self._bind_instance(self._inherit_members(value, self.component.locate(tag.start)))
        self.lower_children(script.root)

    def share_exports(self) -> None:
        """Move the shared names from the component's scope to the file's, where other files look them up."""
        builder = self.builder
        file = builder.scopes[0]
        component = builder.scopes[COMPONENT_SCOPE]
        file.wildcards = component.wildcards
        component.wildcards = []
        for name in sorted((self.shared_names | self._visible_names) & component.bindings.keys()):
            file.bindings[name] = component.bindings.pop(name)
            builder.mention(keys.DEFINITION + name)
            for binding in file.bindings[name]:
                if isinstance(assignment := builder.expressions[binding.expression], ex.AssignExpr):
                    assignment.scope = 0
        for unit in builder.units[COMPONENT_SCOPE + 1 :]:
            unit.exported &= unit.qualified_name.partition(".")[0] in self.exported_names | self.shared_names

    def on_export_statement(self, node: Node) -> None:
        if find_children(node, "default") and self.builder.scope_index == COMPONENT_SCOPE:
            self._lower_definition(node.child_by_field_name("declaration") or node.child_by_field_name("value"))
            return
        start = len(self.builder.expressions)
        super().on_export_statement(node)
        for declared in self.builder.expressions[start:] if node.child_by_field_name("declaration") else ():
            if isinstance(declared, ex.AssignExpr) and declared.scope == COMPONENT_SCOPE:
                self.shared_names.add(declared.name)

    def on_identifier(self, node: Node) -> int:
        name = self.text(node)
        if not self._is_subscription(name):
            return self.read_name(name, node)
        store = self.read_name(name[1:], node)
        # The value of a store is not known, but `$t("key")` is shown as a call of `t`.
        return store if self.source.startswith(b"(", node.end_byte) else OPAQUE

    on_shorthand_property_identifier = on_identifier

    def read_name(self, name: str, node: Node) -> int:
        return self.builder.name(name, node)

    def read_member(self, name: str, node: Node) -> int:
        """Read a member of a Vue component. Reading a computed one runs its getter."""
        member = self.builder.attribute(self.builder.name(INSTANCE, node), name, node)
        return self.builder.call(member, [], node) if name in self.computed else member

    def on_member_expression(self, node: Node) -> int:
        member = node.children[-1]
        if self.this == INSTANCE and node.children[0].type == "this":
            return self.read_member(self.text(member), member)
        return super().on_member_expression(node)

    def on_assignment_expression(self, node: Node) -> int:
        if node.children[0].type == "identifier" and self._is_subscription(self.text(node.children[0])):
            self.lower(node.children[0])
            return self.lower(node.children[-1])
        return super().on_assignment_expression(node)

    def on_call_expression(self, node: Node) -> int:
        function = node.children[0]
        arguments = list_code_children(node.children[-1])
        callee = self.text(function) if function.end_byte - function.start_byte <= _CALLEE_BYTES_MAX else ""
        first = arguments[0] if arguments else node
        if callee in _TRANSPARENT and len(arguments) == 1:
            self.lower_field(node, "type_arguments")
            value = self.lower(first)
            self.builder.call(self.lower(function), [], node)
            return value
        if callee == "defineAsyncComponent" and (loaded := self._lower_loader(first)):
            return loaded
        if callee == "resolveComponent" and first.type == "string":
            return self.import_tag(to_pascal_case(self.read_unquoted(first)), node)
        if callee == "defineExpose" and first.type == "object":
            self.shared_names.update(self.text(one.child_by_field_name("value") or one) for one in first.named_children)
        return super().on_call_expression(node)

    def import_tag(self, name: str, node: Node) -> int:
        return self.builder.import_module(TAG_SPECIFIER.format(name), node, DEFAULT_EXPORT)

    def _is_subscription(self, name: str) -> bool:
        return (
            name.startswith("$")
            and self.component.language == "svelte"
            and name not in _RUNES
            and not name.startswith("$$")
            and len(name) > 1
            and not self.is_declared(name)
            and not self.is_local(name)
        )

    def is_local(self, name: str) -> bool:
        """Check whether a function around the position has declared a name."""
        scope = self.builder.scope
        while scope.parent:
            if name in scope.bindings:
                return True
            scope = self.builder.scopes[scope.parent]
        return False

    def _lower_loader(self, node: Node) -> int:
        """Lower `() => import("./Cart.vue")` to the component that it loads. Return OPAQUE for other code."""
        body = node.child_by_field_name("body") if node.type == "arrow_function" else None
        if body is None or self.field_text(body, "function") != "import":
            return OPAQUE
        sources = find_children(body.children[-1], "string")
        return self.builder.import_module(self.read_unquoted(sources[0]), body, DEFAULT_EXPORT) if sources else OPAQUE

    # Vue's Options API

    def _lower_definition(self, node: Node | None) -> None:
        """Lower the default export of a script, which defines the members that the template can use."""
        options = self._find_options(node)
        if options is None:
            value = self.lower(node)
            self._bind_instance(self._inherit_members(value, node) if node else [])
            self.mark_exported(node)
            return
        pairs = list_code_children(options)
        for option in pairs:
            if self._read_key(option) == "computed":
                self.computed.update(map(self._read_key, list_code_children(option.child_by_field_name("value"))))
        self.computed.discard("")
        self._bind_instance([pair for option in pairs for pair in self._lower_option(option)])
        for option in pairs:
            if self._read_key(option) == "watch":
                self._call_named_watchers(option.child_by_field_name("value"))

    def _call_named_watchers(self, watchers: Node | None) -> None:
        """Call the methods in `total: "reload"` and `total: { handler: "reload" }`."""
        for watcher in list_code_children(watchers):
            value = watcher.child_by_field_name("value")
            handlers = [one for one in find_children(value, "pair") if self._read_key(one) == "handler"]
            name = handlers[0].child_by_field_name("value") if handlers else value
            if name is not None and name.type == "string":
                self.builder.call(self.read_member(self.read_unquoted(name), name), [OPAQUE], name)

    def _find_options(self, node: Node | None) -> Node | None:
        """Find the options in `{...}`, `defineComponent({...})` or `Vue.extend({...})`."""
        wrappers = []
        while node is not None and node.type in (*_CASTS, "call_expression"):
            wrappers.append(node)
            inner = node.children[-1] if node.type == "call_expression" else node
            node = next(iter(list_code_children(inner)), None)
        if node is None or node.type != "object":
            return None
        for wrapper in wrappers:
            if wrapper.type == "call_expression":
                self.builder.call(self.lower(wrapper.children[0]), [OPAQUE], wrapper)
        return node

    def _bind_instance(self, pairs: list[tuple[int | None, int]]) -> None:
        self.builder.bind(INSTANCE, self.builder.mapping("Object", sorted(pairs, key=lambda one: one[0] is not None)))

    def _read_key(self, member: Node) -> str:
        if member.type == "spread_element":
            return ""
        return self.read_unquoted(member.child_by_field_name("key") or member.child_by_field_name("name") or member)

    def _inherit_members(self, definition: int, node: Node) -> list[tuple[int | None, int]]:
        """Take the members of a mixin, a class or another file's options."""
        self.has_open_members = True
        groups = [self.builder.attribute(definition, option, node) for option in _MEMBER_OPTIONS]
        return [(None, group) for group in (*groups, self.builder.instance(definition))]

    def _lower_option(self, option: Node) -> list[tuple[int | None, int]]:
        """Lower one option, and return the members that it adds to the component."""
        builder = self.builder
        name = self._read_key(option)
        value = option.child_by_field_name("value")
        is_object = value is not None and value.type == "object"
        if name == "components" and is_object:
            self._register_components(list_code_children(value))
        elif name in (*_MEMBER_OPTIONS, "watch") and is_object:
            with builder.qualifier(name):
                pairs = [self._lower_instance_member(member, name) for member in list_code_children(value)]
            return [] if name == "watch" else pairs
        elif name in ("mixins", "extends") and value is not None:
            bases = list_code_children(value) if value.type == "array" else [value]
            return [pair for base in bases for pair in self._inherit_members(self.lower(base), base)]
        else:
            lowered = self._lower_member(option, INSTANCE)[1]
            if name in ("props", "inject"):
                self.members.update(map(self._read_key, list_code_children(value)))
            self.has_open_members |= name in ("", "setup", "data", *_MEMBER_OPTIONS)
            if name in ("setup", "data"):
                return [(None, builder.call(lowered, [], option, kind="result"))]
        return []

    def _lower_instance_member(self, member: Node, option: str) -> tuple[int | None, int]:
        builder = self.builder
        name = self._read_key(member)
        value = member.child_by_field_name("value")
        if not name:
            self.has_open_members = True
            return None, self.lower_last(member)
        if option != "watch":
            self.members.add(name)
        if value is not None and value.type == "object":
            with builder.qualifier(name):
                parts = {self._read_key(one): self._lower_member(one, INSTANCE)[1] for one in list_code_children(value)}
            lowered = parts.get("get", OPAQUE)
        elif value is not None and value.type == "call_expression" and not self.find_definition(value):
            lowered = self._lower_wrapped_method(value)
        else:
            lowered = self._lower_member(member, INSTANCE)[1]
        return builder.constant("string", name), lowered

    def _lower_wrapped_method(self, call: Node) -> int:
        """Lower a method such as `_.debounce(function () {...})`, whose function also has the component as `this`."""
        values = [
            self.lower_function(one, "lambda", "", one, this=INSTANCE) if one.type in FUNCTIONS else self.lower(one)
            for one in list_code_children(call.children[-1])
        ]
        return self.builder.call(self.lower(call.children[0]), values, call)

    def _register_components(self, members: list[Node]) -> None:
        for member in members:
            name = to_pascal_case(self._read_key(member))
            value = member.child_by_field_name("value")
            if value is None or name == self.text(value):
                self.lower(member)
            else:
                self.declare_in_component(name, self._lower_loader(value) or self.lower(value))
