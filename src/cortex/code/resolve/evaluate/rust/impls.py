"""The functions of traits and `impl` blocks that a lookup in a type's own members cannot find."""

from typing import Literal

from msgspec import Struct

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.expressions import find_last_name
from cortex.code.languages.typed import rust_library as library
from cortex.code.languages.typed.rust_rules import RustRules
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.classes import find_scopes_by_key, list_ancestors
from cortex.code.resolve.evaluate.modules import find_module_member, list_aliases
from cortex.code.resolve.evaluate.rust import types as t
from cortex.code.resolve.evaluate.rust.generics import find_elements, is_trait, list_bounds
from cortex.code.resolve.evaluate.solver import Site, Solver, structure_query
from cortex.code.resolve.evaluate.values import NOTHING, Values, only, unite

# trait:      the trait itself.
# class:      an `impl` for a type of the tree.
# named:      an `impl` for another type, such as `str`.
# blanket:    an `impl` for a type parameter.
# forwarding: a blanket `impl` for pointers to types that already implement the trait.
# macro:      an `impl` for an unknown type, usually a macro's argument.
BlockKind = Literal["trait", "class", "named", "blanket", "forwarding", "macro"]


class Block(Struct, frozen=True):
    """A trait or an `impl` block. `trait` is None for an inherent `impl` or a trait of another crate.

    `written_name` differs from the name of `target` if the block is for a pointer.
    """

    kind: BlockKind
    target: Values
    trait_name: str
    trait: v.ClassValue | None
    written_name: str = ""
    is_reference: bool = False
    trait_arguments: tuple[Values, ...] = ()


class BlockFunction(Struct, frozen=True):
    binding: Site
    block: Block
    takes_self: bool


def describe_block(solver: Solver, path: str, scope: int) -> Block:
    # The query is empty if it is part of a cycle.
    return next(iter(_describe_block(solver, path, scope)), Block("macro", v.UNKNOWN, "", None))


def describe_declaring_block(solver: Solver, binding: Site) -> Block:
    assignment = solver.form(binding[0]).expression(binding[1])
    assert isinstance(assignment, ex.AssignExpr)
    return describe_block(solver, binding[0], assignment.scope)


@structure_query
def _describe_block(solver: Solver, path: str, scope_index: int) -> tuple[Block, ...]:
    scope = solver.form(path).scope(scope_index)
    if scope.kind == "class":
        return (Block("trait", NOTHING, scope.name, v.ClassValue(path, scope_index)),)
    target = solver.evaluate(path, scope.extends)
    bases = solver.evaluate_all(path, scope.bases)
    trait = min((one.type for one in bases if isinstance(one, v.InstanceValue)), default=None)
    written = [find_last_name(solver.form(path).expression, one) or "?" for one in scope.bases]
    name = solver.scope(trait).name if trait else max(map(t.get_name, bases), default="") or "".join(written)
    arguments = max(map(t.get_arguments, bases), key=len, default=())
    return (
        Block(_classify(solver, target, trait), target, name, trait, scope.name, "reference" in scope.flags, arguments),
    )


def _classify(solver: Solver, target: Values, trait: v.ClassValue | None) -> BlockKind:
    if any(isinstance(one, v.InstanceValue) for one in target):
        return "class"
    for one in target:
        if isinstance(one, v.TypeVariableValue):
            bounds = [bound.type for bound in list_bounds(solver, one) if isinstance(bound, v.InstanceValue)]
            return "forwarding" if trait in bounds else "blanket"
    return "named" if all(t.get_path(one)[:1] not in ("", "$") for one in target) else "macro"


@structure_query
def _list_functions(solver: Solver, name: str, path: str) -> tuple[BlockFunction, ...]:
    return tuple(
        BlockFunction(
            (one.path, binding),
            describe_block(solver, one.path, solver.scope(one).parent or 0),
            "static" not in solver.scope(one).flags,
        )
        for one in find_scopes_by_key(solver, keys.RECEIVER + name, path)
        for binding in solver.form(one.path).list_consumers(solver.scope(one).start)
        if isinstance(solver.form(one.path).expression(binding), ex.AssignExpr)
    )


def list_block_functions(solver: Solver, name: str, path: str) -> tuple[BlockFunction, ...]:
    """List the functions of a name in traits, in their implementations, and in the `impl` blocks of macros."""
    files = solver.files_mentioning(keys.RECEIVER + name, path)
    return _list_functions(solver, name, files[0]) if files else ()


@structure_query
def list_implementations(solver: Solver, trait: v.ClassValue) -> tuple[Block, ...]:
    """List a trait's implementations for anything other than a type of the tree."""
    blocks = [
        describe_block(solver, part.path, part.scope)
        for name in list_aliases(solver, trait.path, solver.scope(trait).name)
        for part in find_scopes_by_key(solver, keys.BASE + name, trait.path)
    ]
    return tuple(one for one in blocks if one.trait == trait and one.kind not in ("trait", "class"))


def may_apply(solver: Solver, block: Block, owner: v.AbstractValue) -> bool:
    """Check whether a block may add its functions to a type that does not list it as one of its parts."""
    match block.kind:
        case "trait":
            assert block.trait is not None
            # A derive macro may implement the trait for a type of the tree.
            return isinstance(owner, v.InstanceValue) or any(
                may_apply(solver, one, owner) for one in list_implementations(solver, block.trait)
            )
        case "named":
            return t.may_be_same(block.target, only(owner))
        case "macro":
            # Only the crate that defines a type can give it inherent methods.
            return bool(block.trait_name) or isinstance(owner, v.InstanceValue) or is_generated(owner)
    return block.kind == "blanket"


def may_satisfy(solver: Solver, block: Block, bounds: Values) -> bool:
    """Check whether the type that a block is for may meet these bounds."""
    return all(_may_satisfy(solver, block, bound) for bound in bounds)


def _may_satisfy(solver: Solver, block: Block, bound: v.AbstractValue) -> bool:
    classes = [one.type for one in block.target if isinstance(one, v.InstanceValue) and not is_trait(solver, one.type)]
    if isinstance(bound, v.InstanceValue):
        is_listed = not classes or any(bound.type in list_ancestors(solver, one) for one in classes)
        return is_listed or bool(list_implementations(solver, bound.type))
    if t.get_family(bound) == "Iter":
        return not classes or t.may_be_same(t.get_arguments(bound)[0], find_elements(solver, block.target))
    if t.get_family(bound) == "Conversion" and t.get_name(bound) == block.trait_name:
        return t.may_be_same(t.get_arguments(bound)[0], unite(block.trait_arguments))
    return True


def is_generated(value: v.AbstractValue) -> bool:
    """Check for a type without a visible definition. It comes from a macro, or from a glob import of another crate."""
    return isinstance(value, v.TupleValue) and value.type.startswith(("::", "$"))


def make_generated(name: str) -> v.TupleValue:
    return v.TupleValue("::" + name, (NOTHING,))


def is_in_scope(solver: Solver, block: Block, path: str) -> bool:
    """Check whether a file may have imported the block's trait, which a call on a concrete type requires."""
    if block.trait is None or block.trait.path == path:
        return True
    rules = solver.rules(path)
    if isinstance(rules, RustRules) and not rules.can_name(path, block.trait.path, ()):
        return False
    form = solver.form(path)
    names = list_aliases(solver, path, block.trait_name)
    return any(form.list_by_key(name) for name in names if name != "_") or any(
        find_module_member(solver, module, name)
        if isinstance(module, v.ModuleValue | v.ScopeValue)
        else module in v.UNKNOWNS
        for module in solver.evaluate_all(path, form.list_by_key(keys.WILDCARDS))
        for name in names
    )


def list_trait_names(solver: Solver, bounds: Values) -> set[str]:
    """List the names of these traits and of their supertraits."""
    names = set()
    for bound in bounds:
        for one in list_ancestors(solver, bound.type) if isinstance(bound, v.InstanceValue) else (bound,):
            names.add(solver.scope(one).name if isinstance(one, v.ClassValue) else t.get_name(one))
    return names.union(*[library.SUPERTRAITS.get(name, ()) for name in names]) - {""}
