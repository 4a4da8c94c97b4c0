"""The scopes of the intermediate representation, with their parameters, bindings and blocks."""

from typing import Literal

from msgspec import Struct

from cortex.code.form.expressions import OPAQUE

ScopeKind = Literal["module", "namespace", "class", "extension", "function"]
ParameterKind = Literal["positional", "keyword", "rest", "keyword_rest", "receiver"]

# static:       takes no receiver.
# class_method: its receiver is the class.
# property:     reading it calls it.
# setter:       assigning to it calls it.
# declaration:  a prototype or overload signature, used only if there is no definition of the same name.
# structural:   an interface that every type with its methods implements.
# partial:      a class that shares its members with the other partial classes of its name and namespace.
# extension:    a function that is called like a method of the type of its first parameter.
# override:     declared to replace a method of a base, which may be outside the tree.
# transparent:  a wrapper that is treated as the function that it wraps.
# abstract:     a method of an interface that has no body, so that a lambda can implement it.
# private:      declared with the language's narrowest visibility. `LanguageRules.can_access` says where that ends.
# internal:     like `private`, but for the visibility of a package or crate.
# trait:        a class that only declares what other types implement.
# reference:    an extension for references to a type, which are otherwise treated as the type itself.
# macro:        a function whose body is code for the places that invoke it.
# unwrapping:   a macro that returns the value in its argument's `Ok` or `Some`.
ScopeFlag = Literal[
    "static",
    "class_method",
    "property",
    "setter",
    "declaration",
    "structural",
    "partial",
    "extension",
    "override",
    "transparent",
    "abstract",
    "private",
    "internal",
    "trait",
    "reference",
    "macro",
    "unwrapping",
]

# A name is visible to its whole scope and other files (scope), only in its file (file), or only in its block (block).
Visibility = Literal["scope", "file", "block"]

END_OF_FILE = 2**31 - 1


class NameBinding(Struct, array_like=True, omit_defaults=True, gc=False):
    """One assignment to a name: the index of its expression, and the block in which it runs."""

    expression: int
    block: int = 0
    visibility: Visibility = "scope"
    # The inner function that makes the assignment, if any, and whether the assignment runs on every call of it.
    writer: int = 0
    always_runs: bool = False


class FormBlock(Struct, array_like=True, gc=False):
    """Statements that may be skipped or repeated. Block 0 is the body of every scope."""

    parent: int
    loop: bool
    start: int
    end: int = END_OF_FILE


class FormParameter(Struct, array_like=True, gc=False):
    name: str
    kind: ParameterKind
    declared: int
    default: int | None


class FormScope(Struct, omit_defaults=True, gc=False):
    """The body of a file, namespace, class, extension or function.

    It contains the expressions from `start`, its `DefinitionExpr`, to `end`. `block` is the enclosing block in the
    parent scope. `namespace` is set if its names are shared with other files.
    """

    kind: ScopeKind
    name: str = ""
    unit: int = 0
    parent: int | None = None
    block: int = 0
    start: int = 0
    end: int = END_OF_FILE
    flags: tuple[ScopeFlag, ...] = ()
    namespace: str | None = None
    bindings: dict[str, list[NameBinding]] = {}
    wildcards: list[int] = []
    parameters: list[FormParameter] = []
    type_parameters: int = 0
    returns: list[int] = []
    yields: list[int] = []
    declared_result: int = OPAQUE
    bases: list[int] = []
    extends: int = OPAQUE
    stores: dict[str, list[int]] = {}


class FormUnit(Struct, array_like=True, gc=False):
    """The resolver's record of a symbol. `expression` is the `DefinitionExpr` or `AssignExpr` that declares it."""

    name: str
    qualified_name: str
    line: int
    expression: int
