"""Variables that functions share with their enclosing scope, whose values depend on the order of calls."""

from collections.abc import Iterator, Sequence

from cortex.code.form import expressions as ex
from cortex.code.form.encoding import Form
from cortex.code.form.scopes import NameBinding
from cortex.code.resolve.evaluate.bindings import find_enclosing_blocks, find_reaching_bindings


def apply_call_order(form: Form, owner: int, index: int, use: ex.NameExpr, reaching: list[int]) -> list[int]:
    """Adjust the assignments that reach a read, using the order of calls. The variable belongs to the scope `owner`.

    A function sees the variable's values at each point where `owner` calls it, not only the final value. A value is
    dropped once a function has certainly replaced it.
    """
    bindings = form.scope(owner).bindings[use.name]
    if len(bindings) == 1 or form.scope(owner).namespace is not None:
        return reaching
    if replaced_at := max(_list_replacements(form, bindings, index, use), default=0):
        from_functions = {binding.expression for binding in bindings if binding.writer}
        return [one for one in reaching if one in from_functions or (use.scope == owner and one > replaced_at)]
    if form.scope(use.scope).parent != owner:
        return reaching
    calls = _list_calls(form, use.scope, owner)
    return reaching + [
        one for position, block in calls for one in find_reaching_bindings(form, bindings, position, block)
    ]


def _list_replacements(form: Form, bindings: Sequence[NameBinding], index: int, use: ex.NameExpr) -> Iterator[int]:
    """Yield the positions before a read, in its scope, at which a function has certainly assigned the variable."""
    for binding in bindings:
        if not binding.always_runs:
            continue
        if binding.writer == use.scope:
            places = [(binding.expression, 0)]
        elif form.scope(binding.writer).parent == use.scope and not form.scope(binding.writer).yields:
            places = list(_list_calls(form, binding.writer, use.scope))
        else:
            continue
        blocks = {0, *find_enclosing_blocks(form, use.block)}
        yield from (position for position, block in places if position < index and block in blocks)


def _list_calls(form: Form, function: int, caller: int) -> Iterator[tuple[int, int]]:
    """Yield the position and block of each call that the scope `caller` makes to a function by its bare name."""
    for index in form.list_uses(form.scope(function).name):
        name = form.expression(index)
        if isinstance(name, ex.NameExpr) and name.scope == caller:
            for position in form.list_consumers(index):
                call = form.expression(position)
                if isinstance(call, ex.CallExpr) and call.callee == index:
                    yield position, name.block
