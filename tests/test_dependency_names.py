"""If the source uses a non-public name of a dependency, pyproject.toml allows only the tested minor version of it.

Users do not get the lock file, so any release in the allowed range reaches them. The uses are found in the source. A
name counts as non-public unless the package exports it at its top level, or a table below declares it public.
"""

import ast
import sys
import tomllib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import Version

ROOT = Path(__file__).parent.parent

# The modules below a package's top level that its documentation describes, or that declare their exports.
PUBLIC_MODULES = """
    anthropic.lib.tools anthropic.types.beta anyio.from_thread
    authlib.integrations.httpx_client authlib.oauth2.rfc7636 authlib.oidc.core
    chromadb.config click.core click.shell_completion cryptography.exceptions cryptography.x509
    cryptography.hazmat.primitives cryptography.hazmat.primitives.asymmetric
    cryptography.hazmat.primitives.asymmetric.ec cryptography.hazmat.primitives.asymmetric.ed25519
    cryptography.hazmat.primitives.asymmetric.rsa cryptography.hazmat.primitives.asymmetric.types
    cryptography.hazmat.primitives.hashes cryptography.hazmat.primitives.serialization defusedxml.ElementTree
    joserfc.errors joserfc.jwk joserfc.jws langgraph.store.base langgraph.store.sqlite markdown_it.token
    matplotlib.figure mcp.client.streamable_http minio.credentials minio.error msgspec.inspect msgspec.json
    msgspec.msgpack msgspec.structs nacl.bindings nacl.exceptions nacl.pwhash nacl.pwhash.argon2id nacl.secret
    nacl.signing numpy.typing onnxruntime.capi.onnxruntime_pybind11_state openpyxl.utils.escape opentelemetry.trace
    opentelemetry.sdk.resources opentelemetry.sdk.trace opentelemetry.sdk.trace.export
    opentelemetry.exporter.otlp.proto.http.trace_exporter packaging.markers prometheus_client.core
    prometheus_client.parser prometheus_client.registry psycopg.abc psycopg.conninfo python_multipart.exceptions
    redis.asyncio rich.console rich.progress starlette.applications starlette.datastructures starlette.exceptions
    starlette.requests starlette.responses starlette.routing starlette.types
    usearch.index websockets.exceptions websockets.sync.client websockets.typing websockets.uri
"""
# The classes that are meant to be extended, or of which we override only documented methods.
PUBLIC_BASES = """
    anthropic.lib.tools.BetaAbstractMemoryTool anthropic.lib.tools.BetaAsyncAbstractMemoryTool apsw.Connection apsw.VFS
    apsw.VFSFile click.Command click.Group click.Option click.ParamType click.exceptions.Exit
    langgraph.store.base.BaseStore msgspec.Struct prometheus_client.registry.Collector urllib3.PoolManager
"""
# The source does not say which package an object comes from. None stands for the standard library.
PRIVATE_ATTRIBUTE_OWNERS = {
    **dict.fromkeys(["_asdict", "_at_fork_reinit", "_fields", "_make", "_replace"]),
    **dict.fromkeys(["_init_shared_socket", "_shd", "_ssp"], "granian"),
    "_bm25_encoder": "mem0",
    "_get_source": "openpyxl",
}
# The lock file leaves out the benchmark's peers. This is the version in docs/reference/benchmark-results.md.
UNLOCKED_VERSIONS = {"mem0ai": "2.2.1"}


def read_dynamic_import(node: ast.AST) -> str | None:
    match node:
        case ast.Call(
            func=ast.Name(id="import_module") | ast.Attribute(value=ast.Name(id="importlib"), attr="import_module"),
            args=[ast.Constant(value=str(module))],
        ):
            return module
    return None


def walk_imports(nodes: list[ast.AST]) -> Iterator[tuple[str, str, str]]:
    """Yield each imported name in full, the variable that the import binds, and that variable's full name."""
    for node in nodes:
        if isinstance(node, ast.Import):
            for alias in node.names:
                target = alias.name if alias.asname else alias.name.partition(".")[0]
                yield f"{alias.name}.*", alias.asname or target, target
        elif isinstance(node, ast.ImportFrom) and not node.level:
            for alias in node.names:
                name = f"{node.module}.{alias.name}"
                yield name, alias.asname or alias.name, name
        elif module := read_dynamic_import(node):
            yield f"{module}.*", "", ""


def resolve_name(node: ast.expr, variables: dict[str, str]) -> str | None:
    """Return the full name of an expression such as `np.linalg.norm`, if it starts with an imported name."""
    if isinstance(node, ast.Subscript):
        return resolve_name(node.value, variables)
    if isinstance(node, ast.Attribute) and (owner := resolve_name(node.value, variables)):
        return f"{owner}.{node.attr}"
    return variables.get(node.id) if isinstance(node, ast.Name) else None


def is_private(name: str) -> bool:
    return name.startswith("_") and not name.endswith("__")


def is_public_import(name: str) -> bool:
    module = name.rpartition(".")[0]
    return "." not in module or not {name, module}.isdisjoint(PUBLIC_MODULES.split())


def walk_non_public_names(nodes: list[ast.AST]) -> Iterator[str]:
    imports = list(walk_imports(nodes))
    variables = {variable: target for _, variable, target in imports}
    for name, _, _ in imports:
        if not is_public_import(name) or any(map(is_private, name.split("."))):
            yield name
    for node in nodes:
        if isinstance(node, ast.ClassDef):
            bases = filter(None, (resolve_name(base, variables) for base in node.bases))
            yield from (base for base in bases if base not in PUBLIC_BASES.split())
        elif isinstance(node, ast.Attribute) and is_private(node.attr) and (name := resolve_name(node, variables)):
            yield name


def find_attributes(nodes: list[ast.AST]) -> tuple[set[str], set[str]]:
    """Return the private attributes that a file uses on objects, and the names that it defines."""
    variables = {variable: target for _, variable, target in walk_imports(nodes)}
    used = set()
    defined = set()
    for node in nodes:
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.Name(id=name, ctx=ast.Store()):
                defined.add(name)
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()):
                defined.add(name)
            case ast.Attribute(attr=name) if not resolve_name(node, variables):
                used.add(name)
            case ast.Call(func=ast.Name(id="getattr" | "setattr"), args=[_, ast.Constant(value=str(name)), *_]):
                used.add(name)
    return set(filter(is_private, used)), defined


def find_uses(sources: Iterable[str]) -> dict[str, set[str]]:
    """Return the non-public names by top-level module. An attribute of an unknown package is under "unknown"."""
    names = set()
    attributes = set()
    own_attributes = set()
    for source in sources:
        nodes = list(ast.walk(ast.parse(source)))
        names.update(walk_non_public_names(nodes))
        used, defined = find_attributes(nodes)
        attributes |= used
        own_attributes |= defined
    for attribute in attributes - own_attributes:
        if owner := PRIVATE_ATTRIBUTE_OWNERS.get(attribute, "unknown"):
            names.add(f"{owner}.{attribute}")
    uses = defaultdict(set)
    for name in names:
        module = name.partition(".")[0]
        if module not in {"cortex", "compression", *sys.stdlib_module_names}:
            uses[module].add(name)
    return uses


def allows_only_minor(allowed: SpecifierSet, tested: Version) -> bool:
    floors = [Version(bound.version) for bound in allowed if bound.operator == ">="]
    ceilings = [Version(bound.version) for bound in allowed if bound.operator == "<"]
    first = Version(f"{tested.major}.{tested.minor}")
    following = Version(f"{tested.major}.{tested.minor + 1}")
    return any(floor >= first for floor in floors) and any(ceiling <= following for ceiling in ceilings)


def select_unprotected(uses: dict[str, set[str]], pyproject: str) -> dict[str, set[str]]:
    """Return the uses of packages that are undeclared, or of which an untested minor version may be installed."""
    config = tomllib.loads(pyproject)
    groups = [config["project"]["dependencies"], *config["project"]["optional-dependencies"].values()]
    requirements = [Requirement(line) for group in groups for line in group]
    packages = {module: name for name, module in config["tool"]["deptry"]["package_module_name_map"].items()}
    pins = [line.split()[0].split("==") for line in (ROOT / "constraints.txt").read_text().splitlines()[2:]]
    tested = dict(pins) | UNLOCKED_VERSIONS
    unprotected = {}
    for module, names in uses.items():
        package = canonicalize_name(packages.get(module, module))
        ranges = [entry.specifier for entry in requirements if canonicalize_name(entry.name) == package]
        is_known = ranges and package in tested
        if not is_known or not all(allows_only_minor(allowed, Version(tested[package])) for allowed in ranges):
            unprotected[module] = names
    return unprotected


@pytest.fixture(scope="module")
def pyproject() -> str:
    return (ROOT / "pyproject.toml").read_text()


@pytest.fixture(scope="module")
def source_uses() -> dict[str, set[str]]:
    return find_uses(path.read_text(encoding="utf-8") for path in (ROOT / "src").rglob("*.py"))


def test_non_public_names_are_limited_to_tested_version(source_uses: dict[str, set[str]], pyproject: str) -> None:
    advice = "use a public name, declare this one public here, or allow only the locked minor version in pyproject.toml"

    assert select_unprotected(source_uses, pyproject) == {}, advice


@pytest.mark.parametrize(
    ("module", "old", "new"),
    [
        ("uvicorn", '"uvicorn>=', '"uvicorn>=0.1,<1", "uvicorn>='),
        ("mcp", '"mcp>=', '"mcp>=2.4,<99", "mcp>='),
        ("granian", '["granian>=', '["granian>=2.0,<2.9", "granian>='),
        ("surrealdb", '["surrealdb[embedded]>=', '["surrealdb", "surrealdb[embedded]>='),
    ],
)
def test_wider_range_is_found(
    source_uses: dict[str, set[str]], pyproject: str, module: str, old: str, new: str
) -> None:
    assert list(select_unprotected(source_uses, pyproject.replace(old, new))) == [module]


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("from starlette._utils import is_async_callable", "starlette._utils.is_async_callable"),
        ("from starlette.routing import _DefaultLifespan", "starlette.routing._DefaultLifespan"),
        ("from rich.cells import cell_len", "rich.cells.cell_len"),
        ("import click.parser", "click.parser.*"),
        ("import numpy as np\nnp._core.multiarray", "numpy._core"),
        ("import importlib\nimportlib.import_module('redis.utils')", "redis.utils.*"),
        ("from starlette.routing import Router\nclass Ours(Router): ...", "starlette.routing.Router"),
        ("def close(client): client._transport.close()", "unknown._transport"),
        ("def close(client): getattr(client, '_transport')", "unknown._transport"),
        ("import click\nclass Ours(click.Group):\n def run(self): self._main_shell()", "unknown._main_shell"),
    ],
)
def test_planted_use_is_found(pyproject: str, source: str, name: str) -> None:
    assert list(select_unprotected(find_uses([source]), pyproject).values()) == [{name}]


def test_public_names_are_accepted() -> None:
    source = "import click, os\nfrom rich.console import Console\nclass Ours(click.Group): ...\nos._exit(click.__doc__)"

    assert find_uses([source]) == {}
