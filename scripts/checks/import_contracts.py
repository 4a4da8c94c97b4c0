"""Contract types for `lint-imports` that also see the modules that Cortex names in strings.

A string such as `"cortex.cli.commands.ui"` or `"cortex.cli.commands.ui:ui"` counts as an import by the module that
contains it. `pyproject.toml` registers these types and has the contracts.
"""

import ast
import graphlib
import re
from collections.abc import Iterator
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

import grimp
from importlinter import Contract, ContractCheck, fields, output
from importlinter.contracts.acyclic_siblings import AcyclicSiblingsContract
from importlinter.contracts.forbidden import ForbiddenContract
from importlinter.contracts.layers import LayersContract

# Each of these functions imports the module that its first argument names.
LOADERS = frozenset({"import_module", "__import__", "resolve_name", "run_module"})
# A file name, and a key of a fact's `meta`.
NOT_MODULES = frozenset({"cortex.db", "cortex.git"})
# The resident process runs the whole command line. Any layer may start it, like `python -m cortex`.
PROGRAMS = frozenset({"cortex.cli.resident"})

_PACKAGE = Path(find_spec("cortex").origin).parent
_MODULE_NAME = re.compile(r"(cortex(?:\.\w+)+)(?::[\w.]+)?")
_NAME_PREFIX = re.compile(r"cortex\.(?:\w+\.)*")
# Parsing all files takes several seconds, and most contain none of these.
_WORTH_PARSING = re.compile("|".join([r"[\"']cortex\.", "importlib", "pkgutil", *LOADERS]))


class NamedModule(NamedTuple):
    name: str
    line: int
    # False if the string may only be an argument of `python -m`.
    is_loaded: bool


class SourceFile:
    """The strings and dynamic imports of one module."""

    def __init__(self, text: str) -> None:
        self._nodes = list(ast.walk(ast.parse(text)))
        self._calls = [node for node in self._nodes if isinstance(node, ast.Call)]
        # The expressions that refer to a loader. The same name on another object, such as a builder, is no loader.
        self._loaders = {"__import__", "importlib.import_module", "pkgutil.resolve_name", "runpy.run_module"}
        for node in self._nodes:
            if isinstance(node, ast.ImportFrom) and node.module in {"importlib", "pkgutil", "runpy"}:
                self._loaders |= {name.asname or name.name for name in node.names if name.name in LOADERS}
            elif isinstance(node, ast.Import):
                self._loaders |= {f"{name.asname}.{loader}" for name in node.names if name.asname for loader in LOADERS}

    def list_named_modules(self) -> Iterator[NamedModule]:
        """Yield the strings that have the form of a module's name, except those that are known to be something else."""
        loaded = {call.args[0] for call in self._calls if call.args and self._is_loader(call.func)}
        loggers = {call.args[0] for call in self._calls if call.args and _read_name(call.func).endswith("getLogger")}
        for node in self._nodes:
            match = _MODULE_NAME.fullmatch(_read_string(node))
            if match is None or node in loggers:
                continue
            if node in loaded or match[0] not in NOT_MODULES | PROGRAMS:
                yield NamedModule(match[1], node.lineno, is_loaded=node in loaded or match[0] != match[1])

    def list_hidden_imports(self, *, reads_table: bool) -> Iterator[tuple[int, str]]:
        """Yield the line and the fault of each dynamic import whose target is not a string in the source."""
        arguments = {call.func: call.args[0] for call in self._calls if call.args}
        for node in self._nodes:
            if _starts_computed_name(node):
                yield node.lineno, "builds a module's name from parts; write the full name"
            if not self._is_loader(node):
                continue
            argument = arguments.get(node)
            names = [argument.body, argument.orelse] if isinstance(argument, ast.IfExp) else [argument]
            if any(_read_string(name).startswith(".") for name in names):
                yield node.lineno, "imports a relative name; write the full name"
            elif any(map(_is_computed, names)):
                yield node.lineno, "imports a computed name; write the full name"
            elif not (reads_table or all(map(_read_string, names))):
                yield node.lineno, "imports a variable; use an import statement, or list the module in `table_readers`"

    def _is_loader(self, node: ast.AST) -> bool:
        return _read_name(node) in self._loaders


def _read_name(node: ast.AST) -> str:
    """Return the dotted name of a variable or of its attribute."""
    if isinstance(node, ast.Attribute):
        return f"{_read_name(node.value)}.{node.attr}"
    return node.id if isinstance(node, ast.Name) else ""


def _read_string(node: ast.AST | None) -> str:
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def _is_computed(node: ast.AST | None) -> bool:
    if isinstance(node, ast.Call):
        return _read_name(node.func).endswith((".format", ".join"))
    return isinstance(node, ast.JoinedStr | ast.BinOp)


def _starts_computed_name(node: ast.AST) -> bool:
    """Check for `f"cortex.cli.{name}"` and `"cortex.cli." + name`."""
    if isinstance(node, ast.JoinedStr) and node.values:
        return bool(_NAME_PREFIX.fullmatch(_read_string(node.values[0])))
    return isinstance(node, ast.BinOp) and bool(_NAME_PREFIX.fullmatch(_read_string(node.left)))


def _is_program(module: str) -> bool:
    path = _PACKAGE.parent.joinpath(*module.split("."))
    if path.is_dir():
        return (path / "__main__.py").exists()
    return '__name__ == "__main__"' in path.with_suffix(".py").read_text(encoding="utf-8")


@cache
def read_sources() -> dict[str, SourceFile]:
    """Parse the modules that may name a module in a string."""
    sources = {}
    for path in sorted(_PACKAGE.rglob("*.py")):
        module = ".".join(path.relative_to(_PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")
        text = path.read_text(encoding="utf-8")
        if _WORTH_PARSING.search(text):
            sources[module] = SourceFile(text)
    return sources


@cache
def list_string_imports() -> list[tuple[str, NamedModule]]:
    return [(module, named) for module, source in read_sources().items() for named in source.list_named_modules()]


def add_string_imports(graph: grimp.ImportGraph, *, with_programs: bool) -> None:
    """Add the strings to the graph. A child process usually imports its parent's protocol, which is no circle."""
    modules = graph.modules
    for importer, named in list_string_imports():
        if named.name not in modules or named.name == importer:
            continue
        if with_programs or named.is_loaded or not _is_program(named.name):
            graph.add_import(importer=importer, imported=named.name, line_number=named.line, line_contents=named.name)


class _SeesStrings(Contract):
    with_programs = True

    def check(self, graph: grimp.ImportGraph, verbose: bool, **options: Any) -> ContractCheck:
        add_string_imports(graph, with_programs=self.with_programs)
        return super().check(graph, verbose, **options)


class Layers(_SeesStrings, LayersContract):
    """The built-in `layers` contract, with strings."""


class Forbidden(_SeesStrings, ForbiddenContract):
    """The built-in `forbidden` contract, with strings."""


class AcyclicSiblings(_SeesStrings, AcyclicSiblingsContract):
    """The built-in `acyclic_siblings` contract, with strings."""

    with_programs = False


class _ListsFaults(Contract):
    def render_broken_contract(self, check: ContractCheck) -> None:
        for fault in check.metadata["faults"]:
            output.print_error(fault)


class VisibleImports(_ListsFaults):
    """Every dynamic import has a name that the other contracts can see.

    Only the `table_readers` may import a name from a variable. Their tables must hold full names.
    """

    table_readers = fields.SetField(subfield=fields.StringField())

    def check(self, graph: grimp.ImportGraph, verbose: bool, **options: Any) -> ContractCheck:
        faults = [
            f"{module}, line {line}, {fault}"
            for module, source in read_sources().items()
            for line, fault in source.list_hidden_imports(reads_table=module in self.table_readers)
        ]
        return ContractCheck(kept=not faults, metadata={"faults": faults})


class AcyclicModules(_ListsFaults):
    """No module imports itself through others. Late imports and strings count, and imports for type checking do not."""

    def check(self, graph: grimp.ImportGraph, verbose: bool, **options: Any) -> ContractCheck:
        graph = grimp.build_graph("cortex", exclude_type_checking_imports=True, cache_dir=None)
        add_string_imports(graph, with_programs=False)
        importers = {module: graph.find_modules_that_directly_import(module) for module in sorted(graph.modules)}
        try:
            graphlib.TopologicalSorter(importers).prepare()
        except graphlib.CycleError as error:
            return ContractCheck(kept=False, metadata={"faults": [" -> ".join(error.args[1])]})
        return ContractCheck(kept=True)
