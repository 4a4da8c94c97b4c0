"""Evaluation of the items of a list or dictionary literal, including those that its file adds later."""

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.resolve.evaluate.solver import Solver, structure_query, value_query
from cortex.code.resolve.evaluate.values import (
    NOTHING,
    PARAMETER,
    UNKNOWN,
    CollectionValue,
    ConstantValue,
    LiteralValue,
    Values,
    only,
    unite,
    widen,
)

ITEMS_MAX = 400
_HOLDERS_MAX = 200

# None means any key.
ItemKey = str | int | None


def list_keys(values: Values) -> list[ItemKey]:
    """List the constant keys among the values. Return [None] if any value is not a constant."""
    constants = [value.value if isinstance(value, ConstantValue) else None for value in values]
    return [None] if None in constants or not constants else constants


def may_match(key: ItemKey, stored_keys: Values) -> bool:
    return key is None or any(stored is None or stored == key for stored in list_keys(stored_keys))


@value_query
def read_literal(solver: Solver, literal: LiteralValue, key: ItemKey) -> Values:
    """Return the item for a key, or all items if the key is None."""
    path = literal.path
    expression = solver.form(path).expression(literal.expression)
    if isinstance(expression, ex.MappingExpr):
        values = _read_mapping(solver, path, expression, key)
    else:
        assert isinstance(expression, ex.SequenceExpr)
        items = expression.items[literal.start : literal.stop] if expression.ordered else expression.items
        if expression.ordered and isinstance(key, int):
            items = items[key : key + 1 or None]
        values = solver.evaluate_all(path, items) if len(items) <= ITEMS_MAX else UNKNOWN
    unsliced = LiteralValue(literal.type, path, literal.expression)
    return widen(values | _read_stored_items(solver, unsliced, key if literal == unsliced else None))


def _read_mapping(solver: Solver, path: str, mapping: ex.MappingExpr, key: ItemKey) -> Values:
    if len(mapping.pairs) > ITEMS_MAX:
        return UNKNOWN
    value_sets = []
    for key_expression, value in reversed(mapping.pairs):
        if key_expression is None:
            value_sets.append(_read_spread(solver, solver.evaluate(path, value), key))
            continue
        stored_keys = NOTHING if key is None else solver.evaluate(path, key_expression)
        if may_match(key, stored_keys):
            value_sets += [solver.evaluate(path, value), stored_keys & only(PARAMETER)]
            if key is not None and list_keys(stored_keys) == [key]:
                break
    return unite(value_sets)


def _read_spread(solver: Solver, mappings: Values, key: ItemKey) -> Values:
    value_sets = [mappings & only(PARAMETER)]
    for mapping in mappings:
        if isinstance(mapping, LiteralValue):
            value_sets.append(read_literal(solver, mapping, key))
        else:
            value_sets.append(mapping.elements if isinstance(mapping, CollectionValue) else UNKNOWN)
    return unite(value_sets)


def _read_stored_items(solver: Solver, literal: LiteralValue, key: ItemKey) -> Values:
    path = literal.path
    value_sets = []
    for index in _list_item_stores(solver, path, literal.expression):
        store = solver.form(path).expression(index)
        assert isinstance(store, ex.StoreItemExpr)
        owners = solver.evaluate(path, store.owner)
        value_sets.append(owners & only(PARAMETER))
        if literal in owners:
            stored_keys = NOTHING if key is None else solver.evaluate(path, store.key)
            if may_match(key, stored_keys):
                value_sets += [solver.evaluate(path, store.value), stored_keys & only(PARAMETER)]
    return unite(value_sets)


@structure_query
def _list_item_stores(solver: Solver, path: str, literal: int) -> tuple[int, ...]:
    """List the item assignments to any name that holds the literal in its file."""
    form = solver.form(path)
    holders = [literal]
    stores = set()
    for holder in holders:
        for index in form.list_consumers(holder):
            following = [index] if isinstance(form.expression(index), _ENCLOSING) else []
            for name, extent in _list_bound_names(solver, path, holder, index):
                stores.update([one for one in form.list_by_key(keys.ITEM_STORE + name) if one in extent])
                following += [one for one in form.list_uses(name) if one in extent]
            holders.extend([one for one in following[: _HOLDERS_MAX - len(holders)] if one not in holders])
    return tuple(sorted(stores))


_ENCLOSING = (ex.UnionExpr, ex.DeclaredExpr, ex.MappingExpr, ex.SequenceExpr)


def _list_bound_names(solver: Solver, path: str, value: int, consumer: int) -> list[tuple[str, range]]:
    """List the names that an assignment or a call in this file binds a value to, each with its range of validity."""
    form = solver.form(path)
    expression = form.expression(consumer)
    if isinstance(expression, ex.AssignExpr | ex.StoreExpr):
        scope = form.scope(expression.scope)
        is_local = isinstance(expression, ex.AssignExpr) and scope.kind == "function"
        return [(expression.name, range(scope.start, scope.end) if is_local else range(form.expression_count))]
    if not isinstance(expression, ex.CallExpr) or value not in expression.arguments:
        return []
    callee = form.expression(expression.callee)
    position = expression.arguments.index(value)
    definitions = form.list_by_key(keys.DEFINITION + callee.name) if isinstance(callee, ex.NameExpr) else []
    scopes = [form.scope(one.scope) for one in map(form.expression, definitions) if isinstance(one, ex.DefinitionExpr)]
    return [
        (one.name, range(scope.start, scope.end))
        for scope in scopes
        for one in scope.parameters[position : position + 1]
    ]
