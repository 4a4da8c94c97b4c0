"""The expression types of the intermediate representation.

An expression refers to its operands by their index in the file. Indexes increase in execution order, so they also serve
as positions. The methods of `FormBuilder` document each type.
"""

from collections.abc import Callable
from typing import Literal

from msgspec import Struct

# The index of every expression whose value is not known.
OPAQUE = 0
# The position of the `ParameterExpr` for the `this` of a lambda.
LAMBDA_RECEIVER = -1
# The scope of a `TypeParameterExpr` that belongs to a type alias.
ALIAS_SCOPE = 0
# The position of a `TypeParameterExpr` for a trait's associated type is this plus the ordinal of its symbol.
ASSOCIATED_TYPE = 1000
# The positions of an `ElementExpr` for the output of a future, the error of a `Result`, and the target of a `Deref`.
AWAITED = -1
FAILURE = -2
TARGET = -3
# The position for a value that is either its owner or the target of the owner's `Deref`.
OWNER_OR_TARGET = -4
# This plus a position is the name under which a class binds the default of a type parameter.
DEFAULT_TYPE = "<default>"
# The keyword for a trailing lambda. Such a lambda follows a call's parentheses and goes to the last parameter.
TRAILING_ARGUMENT = "<last>"
# The name of a special member. If a class lacks a member, the lookup continues on this special member's value.
FORWARD = "<forward>"
# The name of the call signatures of an interface.
CALL_SIGNATURES = "<call>"
# The prefix of a name that marks the member of an interface with the rest of the name as optional.
OPTIONAL = "<optional>"
# This plus a position is the name under which a type guard binds the type that it proves for that argument.
GUARDED = "<guarded>"
GUARDED_RECEIVER = GUARDED + "this"

CallKind = Literal["call", "decorate", "iterate", "enter", "raise", "operator", "result", "type_of"]
# What the syntax says about the owner of a member. A `value` has only members that take a receiver. A `path` is a type
# or module, so a call through it passes any receiver as its first argument.
OwnerKind = Literal["", "value", "path"]
TestKind = Literal["all", "any", "type", "guard", "member", "tag"]

_STEPS_MAX = 6


class Expression(Struct, tag_field="op", array_like=True, omit_defaults=True, gc=False):
    """The base of all expressions."""


class OpaqueExpr(Expression, tag=0):
    pass


class ConstantExpr(Expression, tag=1):
    type: str
    value: str | int | None


class NameExpr(Expression, tag=2):
    name: str
    scope: int
    line: int
    block: int
    is_type: bool = False
    is_called: bool = False


class AttributeExpr(Expression, tag=3):
    name: str
    scope: int
    line: int
    owner: int
    is_called: bool = False
    owner_kind: OwnerKind = ""
    test: int = OPAQUE


class ImportExpr(Expression, tag=4):
    name: str
    scope: int
    line: int
    specifier: str
    types_only: bool = False


class CallExpr(Expression, tag=5):
    callee: int
    scope: int
    line: int
    arguments: tuple[int, ...] = ()
    keywords: tuple[tuple[str, int], ...] = ()
    kind: CallKind = "call"
    type_arguments: tuple[int, ...] = ()


class SubscriptExpr(Expression, tag=6):
    owner: int
    key: int


class SliceExpr(Expression, tag=7):
    owner: int
    start: int | None
    stop: int | None


class SequenceExpr(Expression, tag=8):
    type: str
    items: tuple[int, ...]
    ordered: bool


class MappingExpr(Expression, tag=9):
    type: str
    pairs: tuple[tuple[int | None, int], ...]


class CollectionExpr(Expression, tag=10):
    type: str
    element: int
    key: int | None


class UnionExpr(Expression, tag=11):
    options: tuple[int, ...]


class ElementExpr(Expression, tag=12):
    owner: int
    position: int | None = None


class SpreadExpr(Expression, tag=13):
    owner: int


class DefinitionExpr(Expression, tag=14):
    """The function, class or namespace whose body is `scope`."""

    scope: int


class ParameterExpr(Expression, tag=15):
    scope: int
    position: int


class InstanceExpr(Expression, tag=16):
    type: int
    arguments: tuple[int, ...] = ()


class TypeExpr(Expression, tag=17):
    instance: int


class TypeParameterExpr(Expression, tag=18):
    scope: int
    position: int
    bound: int


class ReceiverExpr(Expression, tag=19):
    scope: int
    kind: Literal["instance", "class", "super"]


class NamespaceExpr(Expression, tag=20):
    name: str


class DeclaredExpr(Expression, tag=21):
    declared: int
    value: int


class AssignExpr(Expression, tag=22):
    """An assignment to a name. `unit` is the ordinal of the symbol that it declares, or 0."""

    name: str
    scope: int
    value: int
    unit: int = 0


class StoreExpr(Expression, tag=23):
    name: str
    scope: int
    line: int
    owner: int
    value: int


class StoreItemExpr(Expression, tag=24):
    owner: int
    key: int
    value: int


class ReturnExpr(Expression, tag=25):
    scope: int
    value: int


class SignatureExpr(Expression, tag=26):
    parameters: tuple[int, ...]
    result: int
    receiver: int = OPAQUE
    generated: bool = False


class TestExpr(Expression, tag=27):
    kind: TestKind
    operands: tuple[int, ...]
    name: str
    holds: bool


AnyExpression = (
    OpaqueExpr | ConstantExpr | NameExpr | AttributeExpr | ImportExpr | CallExpr | SubscriptExpr | SliceExpr
    | SequenceExpr | MappingExpr | CollectionExpr | UnionExpr | ElementExpr | SpreadExpr | DefinitionExpr
    | ParameterExpr | InstanceExpr | TypeExpr | TypeParameterExpr | ReceiverExpr | NamespaceExpr | DeclaredExpr
    | AssignExpr | StoreExpr | StoreItemExpr | ReturnExpr | SignatureExpr | TestExpr
)  # fmt: skip

_NAMED = (AttributeExpr, NameExpr, ImportExpr)

ReadExpression = Callable[[int], Expression]


def find_last_name(read: ReadExpression, index: int) -> str:
    for _ in range(_STEPS_MAX):
        expression = read(index)
        if isinstance(expression, _NAMED):  # the common case, for which a class pattern is several times slower
            return expression.name
        match expression:
            case (
                SubscriptExpr(owner=inner)
                | InstanceExpr(type=inner)
                | TypeExpr(instance=inner)
                | CallExpr(callee=inner)
            ):
                index = inner
            case _:
                break
    return ""


def split_access_path(read: ReadExpression, index: int) -> tuple[NameExpr, list[str]] | None:
    """Split `a.b["c"]` into its variable and the steps `a`, `.b`, `['c']`. Return None if a key is not constant."""
    steps: list[str] = []
    for _ in range(_STEPS_MAX):
        expression = read(index)
        if isinstance(expression, NameExpr):
            return expression, [expression.name, *reversed(steps)]
        if isinstance(expression, AttributeExpr):
            steps.append("." + expression.name)
        elif isinstance(expression, SubscriptExpr) and (step := format_key_step(read(expression.key))):
            steps.append(step)
        else:
            break
        index = expression.owner
    return None


def format_key_step(key: Expression) -> str:
    return f"[{key.value!r}]" if isinstance(key, ConstantExpr) and key.value is not None else ""
