"""Edges between files. Each goes from the symbol that contains an import to the imported file's module symbol."""

from collections.abc import Iterator

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.resolve.edges import CodeEdge, EdgeKind
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.modules import find_import_candidates, find_module
from cortex.code.resolve.evaluate.names import look_up
from cortex.code.resolve.evaluate.solver import Site, Solver
from cortex.code.units import MODULE_UNIT, UnitId


def find_import_edges(solver: Solver, path: str) -> Iterator[CodeEdge]:
    """Find a file's imports. With shared namespaces, the first use of another file also counts as an import."""
    form = solver.form(path)
    sites = form.list_by_key(keys.IMPORTS)
    if _has_implicit_imports(solver, path):
        sites += [index for index, one in form.read_scope(0) if isinstance(one, ex.NameExpr)]
    return _link_files(solver, [(path, index) for index in sites])


def find_importer_edges(solver: Solver, path: str) -> Iterator[CodeEdge]:
    rules = solver.rules(path)
    sites = set(find_import_candidates(solver, path))
    names = {word for word in rules.import_words(path) if word}
    if _has_implicit_imports(solver, path):
        names.update(_list_shared_names(solver, path))
    for name in sorted(names):
        sites.update(solver.find_sites(name, path), solver.find_sites(keys.IMPORT + name, path))
    expressions = {site: solver.form(site[0]).expression(site[1]) for site in sorted(sites)}
    candidates = [site for site, one in expressions.items() if isinstance(one, ex.ImportExpr)]
    if _has_implicit_imports(solver, path):
        candidates += [site for site, one in expressions.items() if isinstance(one, ex.NameExpr)]
    return (edge for edge in _link_files(solver, candidates) if edge.target and edge.target.path == path)


def _has_implicit_imports(solver: Solver, path: str) -> bool:
    """Check whether using a shared name creates a dependency. In C and C++, only included headers do."""
    rules = solver.rules(path)
    return (rules.shared_namespaces and not rules.has_prototypes) or rules.has_auto_imports(path)


def _list_shared_names(solver: Solver, path: str) -> list[str]:
    form = solver.form(path)
    rules = solver.rules(path)
    scopes = [form.scope(index) for index in range(form.scope_count)]
    return [*rules.list_default_names(path)] + [
        name
        for scope in scopes
        if scope.namespace is not None or (scope.parent is None and rules.has_auto_imports(path))
        for name, bindings in scope.bindings.items()
        if bindings[-1].visibility == "scope"
    ]


def _link_files(solver: Solver, sites: list[Site]) -> Iterator[CodeEdge]:
    linked = set()
    for path, index in sites:
        solver.check_deadline()
        use = solver.form(path).expression(index)
        assert isinstance(use, ex.ImportExpr | ex.NameExpr)
        bindings = look_up(solver, path, index, use)
        source = solver.unit_id(path, use.scope)
        if isinstance(use, ex.NameExpr):
            files = {
                one.path
                for one in bindings
                if isinstance(one, v.BindingValue) and one.receiver is None and (path, one.path) not in linked
            }
            edges = [
                CodeEdge(source, UnitId(file, MODULE_UNIT), use.line, "certain", "read") for file in files - {path}
            ]
        else:
            files = _list_imported_files(solver, path, use, bindings)
            kind: EdgeKind = "type_import" if use.types_only else "import"
            edges = [CodeEdge(source, UnitId(file, MODULE_UNIT), use.line, "certain", kind) for file in files - {path}]
            if not files and any(isinstance(one, v.OutsideValue) for one in bindings):
                edges.append(CodeEdge(source, None, use.line, "outside", kind, use.specifier or use.name))
        linked.update([(path, file) for file in files])
        yield from edges


def _list_imported_files(solver: Solver, path: str, statement: ex.ImportExpr, bindings: v.Values) -> set[str]:
    modules = [one for one in bindings if isinstance(one, v.ModuleValue)]
    if not modules and (module := find_module(solver, path, statement)):
        modules.append(module)
    if not modules:
        return {one.path for one in bindings if isinstance(one, v.BindingValue)}
    return {
        file
        for one in modules
        for file in one.rules.module_files(one.module)
        if file == one.module or solver.rules(file).family == one.rules.family
    }
