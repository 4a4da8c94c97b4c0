"""Lookup of the members of modules and namespaces, and of the targets of imports."""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import takewhile

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.expressions import find_last_name
from cortex.code.form.scopes import END_OF_FILE
from cortex.code.languages.rules import LanguageRules
from cortex.code.resolve.evaluate.bindings import find_final_bindings, get_assigned_expression, get_definition_flags
from cortex.code.resolve.evaluate.solver import Site, Solver, structure_query, value_query
from cortex.code.resolve.evaluate.values import (
    NOTHING,
    AbstractValue,
    BindingValue,
    ModuleValue,
    NamespaceValue,
    ScopeValue,
    Values,
    only,
)

_FILES_READ_DIRECTLY_MAX = 3
_ALIASES_MAX = 64


@value_query
def find_module_member(solver: Solver, module: ModuleValue | ScopeValue, name: str) -> Values:
    """Find a name in a module's own bindings, its wildcard imports, or its submodules."""
    pending = deque([module])
    seen = {module}
    bindings = NOTHING
    while pending:
        current = pending.popleft()
        if own := _find_own_member(solver, current, name):
            bindings |= _choose_exports(solver, own, pending, name) if pending else own
            pending.clear()
        for exported in list_rebinding_modules(solver, own) if own else _list_exporters(solver, current, name):
            if exported not in seen and not is_hidden_from_wildcard(solver, exported, name):
                seen.add(exported)
                pending.append(exported)
    if bindings:
        return bindings
    if isinstance(module, ModuleValue) and (submodule := module.rules.find_submodule(module.module, name)) is not None:
        return only(ModuleValue(module.rules, submodule))
    return find_unimported(solver, module.rules, module.module, name) if isinstance(module, ModuleValue) else NOTHING


def _list_exporters(solver: Solver, module: ModuleValue | ScopeValue, name: str) -> Sequence[ModuleValue | ScopeValue]:
    """List the modules whose wildcard import may give a module a name, latest first."""
    exporters = _find_wildcard_exports(solver, module)
    if exporters and isinstance(module, ModuleValue) and module.rules.wildcards_rebind:
        # `from .settings import *` also binds `settings` in the package, replacing one from an earlier import.
        path = module.rules.find_submodule(module.module, name)
        if path and (submodule := ModuleValue(module.rules, path)) in exporters:
            return exporters[: exporters.index(submodule) + 1]
    return exporters


def _choose_exports(solver: Solver, first: Values, others: Sequence[ModuleValue | ScopeValue], name: str) -> Values:
    """Choose among the modules that wildcard imports reach. With `merges_wildcards`, all public definitions count."""
    if not (others[0].rules if isinstance(others[0], ModuleValue) else solver.rules(others[0].path)).merges_wildcards:
        return first
    public = frozenset(
        one
        for one in first.union(*[_find_own_member(solver, module, name) for module in others])
        if isinstance(one, BindingValue)
        and isinstance(get_assigned_expression(solver.form(one.path), one.expression), ex.DefinitionExpr)
        and "private" not in get_definition_flags(solver.form(one.path), one.expression)
    )
    return first if public.issubset(first) else public


def list_rebinding_modules(solver: Solver, bindings: Values, position: int = END_OF_FILE) -> list[ModuleValue]:
    """List the modules imported by wildcard between a name's bindings and a position, latest first.

    These imports may replace the bindings. The bindings are kept too, because such an import is often inside a `try`.
    """
    path, bound_at = min((one.path, one.expression) for one in bindings if isinstance(one, BindingValue))
    wildcards = solver.form(path).scope(0).wildcards if solver.rules(path).wildcards_rebind else []
    return [
        value
        for wildcard in reversed(wildcards)
        if bound_at < wildcard < position
        for value in solver.evaluate(path, wildcard)
        if isinstance(value, ModuleValue)
    ]


def is_hidden_from_wildcard(solver: Solver, module: AbstractValue, name: str) -> bool:
    if not isinstance(module, ModuleValue) or not module.rules.export_list:
        return False
    if module.rules.export_list not in solver.form(module.module).scope(0).bindings:
        return name.startswith("_")
    listed = _read_export_list(solver, module)
    return name not in listed and None not in listed


@structure_query
def _read_export_list(solver: Solver, module: ModuleValue) -> tuple[str | int | None, ...]:
    """Return the names in a module's export list, with None for computed ones."""
    form = solver.form(module.module)
    variable = module.rules.export_list
    first, *others = form.scope(0).bindings[variable]
    value = get_assigned_expression(form, first.expression)
    if isinstance(value, ex.DeclaredExpr):
        value = form.expression(value.value)
    if others or form.list_uses(variable) or not isinstance(value, ex.SequenceExpr):
        return (None,)
    return tuple(
        item.value if isinstance(item, ex.ConstantExpr) else None for item in map(form.expression, value.items)
    )


def find_unimported(solver: Solver, rules: LanguageRules, path: str, name: str) -> Values:
    """Find the definitions that a file can use without an import, such as macros."""
    scopes = {file: solver.form(file).scope(0) for file in rules.find_defining_files(path, name)}
    # A module may declare a global type, and also have its own type of that name.
    return frozenset(
        BindingValue(file, one.expression)
        for file, scope in scopes.items()
        for one in scope.bindings.get(keys.GLOBAL_TYPE + name) or scope.bindings.get(name, [])
    )


@structure_query
def _list_scopes(solver: Solver, module: ModuleValue | ScopeValue) -> tuple[ScopeValue, ...]:
    if isinstance(module, ScopeValue):
        return (module,)
    files = module.rules.module_files(module.module)
    return tuple(ScopeValue(path, 0) for path in files if solver.rules(path).family == module.rules.family)


def _find_own_member(solver: Solver, module: ModuleValue | ScopeValue, name: str) -> Values:
    scopes: Sequence[ScopeValue] = _list_scopes(solver, module)
    if len(scopes) > _FILES_READ_DIRECTLY_MAX:
        defining = set(solver.files_mentioning(keys.DEFINITION + name, scopes[0].path))
        scopes = [scope for scope in scopes if scope.path in defining]
    return frozenset(
        BindingValue(scope.path, binding)
        for scope in scopes
        for binding in find_final_bindings(
            solver.form(scope.path), solver.scope(scope), name, overloads=solver.rules(scope.path).overloads
        )
        if not _is_self_import(solver, module, (scope.path, binding), name)
    )


def _is_self_import(solver: Solver, module: ModuleValue | ScopeValue, binding: Site, name: str) -> bool:
    """Check whether a binding is `from . import name` in a package's own file. That refers to the submodule."""
    path, index = binding
    value = get_assigned_expression(solver.form(path), index)
    return isinstance(value, ex.ImportExpr) and value.name == name and find_module(solver, path, value) == module


@structure_query
def _find_wildcard_exports(solver: Solver, module: ModuleValue | ScopeValue) -> tuple[ModuleValue | ScopeValue, ...]:
    return tuple(
        value
        for scope in _list_scopes(solver, module)
        if solver.rules(scope.path).exports_wildcards
        for wildcard in reversed(solver.scope(scope).wildcards)
        for value in sorted(solver.evaluate(scope.path, wildcard), key=repr)
        if isinstance(value, ModuleValue | ScopeValue)
    )


def find_module(solver: Solver, path: str, statement: ex.ImportExpr) -> ModuleValue | None:
    rules = solver.rules(path)
    module = rules.find_module(path, statement.specifier)
    return None if module is None else ModuleValue(rules, module)


def find_namespace_member(solver: Solver, namespace: str, name: str, asking_path: str) -> Values:
    """Find a name's definitions in a shared namespace, or else the nested namespace with that name."""
    full_name = keys.join_names(namespace, name)
    is_defined = any(solver.files_mentioning(key + full_name, asking_path) for key in (keys.MEMBER, keys.FILE_MEMBER))
    if is_defined and (definitions := _choose_definitions(solver, full_name, asking_path)):
        return definitions
    return (
        only(NamespaceValue(full_name)) if solver.files_mentioning(keys.NAMESPACE + full_name, asking_path) else NOTHING
    )


@value_query
def _choose_definitions(solver: Solver, full_name: str, asking_path: str) -> Values:
    """Choose the included or nearest definitions, because several programs in a repository may define one name."""
    sites = list(solver.find_sites(keys.MEMBER + full_name, asking_path))
    included = solver.rules(asking_path).find_included_files(asking_path)
    key = keys.FILE_MEMBER + full_name
    sites += [
        (file, index)
        for file in solver.files_mentioning(key, asking_path)
        if file in included
        for index in solver.form(file).list_by_key(key)
    ]
    flags = {site: get_definition_flags(solver.form(site[0]), site[1]) for site in sites}
    sites = [site for site in sites if "declaration" not in flags[site]] or sites
    by_signature: dict[tuple[str, ...], list[Site]] = {}
    for site in sites:
        by_signature.setdefault(_make_signature_key(solver, site), []).append(site)
    return frozenset(
        BindingValue(*site)
        for group in by_signature.values()
        for site in [one for one in group if one[0] in included] or _keep_nearest(group, asking_path)
    )


def _make_signature_key(solver: Solver, binding: Site) -> tuple[str, ...]:
    """Build a key that distinguishes overloads, without evaluating anything."""
    form = solver.form(binding[0])
    value = get_assigned_expression(form, binding[1])
    if not solver.rules(binding[0]).overloads or not isinstance(value, ex.DefinitionExpr):
        return ()
    scope = form.scope(value.scope)
    types = [
        builtin.type
        if isinstance(builtin := form.expression(one.declared), ex.ConstantExpr)
        else find_last_name(form.expression, one.declared)
        for one in scope.parameters
    ]
    return scope.kind, str(scope.type_parameters), *types


def _keep_nearest(sites: list[Site], asking_path: str) -> list[Site]:
    def count_shared_parts(site: Site) -> int:
        pairs = zip(site[0].split("/"), asking_path.split("/"), strict=False)
        return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))

    shared_max = max(map(count_shared_parts, sites))
    return [site for site in sites if count_shared_parts(site) == shared_max]


def find_import_candidates(solver: Solver, path: str) -> Iterator[Site]:
    for word in dict.fromkeys(solver.rules(path).import_words(path)):
        yield from solver.find_sites(keys.IMPORT + word, path)


@structure_query
def list_aliases(solver: Solver, path: str, name: str) -> tuple[str, ...]:
    """List a name and the aliases that imports and top-level assignments create for it."""
    unnamed_exports = (solver.rules(path).default_export, solver.rules(path).module_value)
    pending = [(name, path if name in unnamed_exports else "")]
    for current, exporter in pending:
        if exporter and current == solver.rules(exporter).default_export:
            names = solver.rules(exporter).list_default_names(exporter)
            pending += [(one, "") for one in names if (one, "") not in pending]
        sites = _find_default_imports(solver, exporter) if exporter else solver.find_sites(keys.ALIAS + current, path)
        for file, index in sites:
            assignment = solver.form(file).expression(index)
            if isinstance(assignment, ex.AssignExpr) and len(pending) < _ALIASES_MAX:
                alias = (assignment.name, file if assignment.name in unnamed_exports else "")
                if alias not in pending:
                    pending.append(alias)
    return tuple(alias for alias, exporter in pending if not exporter)


def _find_default_imports(solver: Solver, exporter: str) -> Iterator[Site]:
    for path, index in find_import_candidates(solver, exporter):
        statement = solver.form(path).expression(index)
        if isinstance(statement, ex.ImportExpr) and statement.name in ("", solver.rules(path).default_export):
            module = find_module(solver, path, statement)
            if module is not None and exporter in module.rules.module_files(module.module):
                yield from ((path, consumer) for consumer in solver.form(path).list_consumers(index))
