"""Reaching definitions: the assignments to a name that apply at a position in a file."""

from collections.abc import Sequence

from cortex.code.form import expressions as ex
from cortex.code.form.encoding import Form
from cortex.code.form.expressions import split_access_path
from cortex.code.form.scopes import END_OF_FILE, FormBlock, FormScope, NameBinding

_NAMING = (ex.NameExpr, ex.AttributeExpr, ex.DefinitionExpr, ex.ImportExpr, ex.DeclaredExpr)


def find_enclosing_blocks(form: Form, block: int) -> dict[int, FormBlock]:
    blocks = {}
    while block:
        blocks[block] = form.block(block)
        block = blocks[block].parent
    return blocks


def find_reaching_bindings(
    form: Form, bindings: Sequence[NameBinding], position: int = END_OF_FILE, block: int = 0
) -> list[int]:
    """Find the assignments that reach a position.

    These are the last unconditional assignment, those after it, and any later ones in an enclosing loop.
    """
    blocks = find_enclosing_blocks(form, block)
    earlier = []
    later = []
    last_certain = -1
    for binding in reversed(bindings):
        encloses = not binding.block or binding.block in blocks
        if binding.expression > position:
            if binding.visibility != "block":
                later.append(binding.expression)
        elif encloses or binding.visibility != "block":
            earlier.append(binding.expression)
            if encloses:
                last_certain = binding.expression
                break
    # A function defined before the last assignment may still run after it.
    earlier += [binding.expression for binding in bindings if binding.writer and binding.expression < last_certain]
    if not later:
        return earlier
    loop_end = max([one.end for one in blocks.values() if one.loop and one.start > last_certain], default=0)
    return earlier + [index for index in later if index < loop_end]


def find_final_bindings(form: Form, scope: FormScope, name: str, *, overloads: bool) -> list[int]:
    """Find the assignments that determine a member's value after the scope's body has run."""
    bindings = [binding for binding in scope.bindings.get(name, ()) if binding.visibility == "scope"]
    if overloads or len(bindings) < 2:
        return [binding.expression for binding in bindings]
    # A setter does not replace the getter with the same name.
    setters = [binding for binding in bindings if "setter" in get_definition_flags(form, binding.expression)]
    others = [binding for binding in bindings if binding not in setters]
    return find_reaching_bindings(form, others) + [binding.expression for binding in setters]


def get_assigned_expression(form: Form, binding: int) -> ex.Expression:
    assignment = form.expression(binding)
    return form.expression(assignment.value) if isinstance(assignment, ex.AssignExpr | ex.StoreExpr) else assignment


def get_definition_flags(form: Form, binding: int) -> tuple[str, ...]:
    value = get_assigned_expression(form, binding)
    return form.scope(value.scope).flags if isinstance(value, ex.DefinitionExpr) else ()


def find_latest_store(form: Form, owner: int, step: str) -> int | None:
    """Find a store to `owner.a` or `owner["a"]` that has certainly run in this scope since `owner` was assigned."""
    path = split_access_path(form.expression, owner)
    if path is None:
        return None
    variable, steps = path
    bindings = form.scope(variable.scope).bindings
    stores = [store for store in bindings.get("".join(steps) + step, ()) if store.expression < owner]
    if not stores or (stores[-1].block and stores[-1].block not in find_enclosing_blocks(form, variable.block)):
        return None
    latest = stores[-1].expression
    for length in range(1, len(steps) + 1):
        if any(latest < binding.expression < owner for binding in bindings.get("".join(steps[:length]), ())):
            return None
    return latest


def is_top_level_name(form: Form, use: ex.NameExpr) -> bool:
    """Check whether a name read in a function can only come from the file's top level, ignoring class members.

    The top level must bind the name at most once.
    """
    if form.scope(use.scope).kind != "function" or len(form.scope(0).bindings.get(use.name, ())) > 1:
        return False
    scope = form.scope(use.scope)
    while scope.parent is not None:
        if (
            use.name in scope.bindings
            or scope.wildcards
            or scope.kind == "namespace"
            or (scope.block and not scope.parent)
        ):
            return False
        scope = form.scope(scope.parent)
    return True


def is_computed_variable(form: Form, use: ex.NameExpr) -> bool:
    """Check whether a name is a parameter or local variable, and not a definition, import or plain alias."""
    scope = form.scope(use.scope)
    bindings = scope.bindings.get(use.name) if scope.kind == "function" else None
    if not bindings or bindings[-1].visibility == "block":
        return False
    value = get_assigned_expression(form, bindings[-1].expression)
    is_decorated = isinstance(value, ex.CallExpr) and value.kind == "decorate"
    return not is_decorated and not isinstance(value, _NAMING)
