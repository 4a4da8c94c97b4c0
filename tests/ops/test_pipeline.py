"""The declarations that drive the request pipeline, and the reason codes of errors."""

import ast
import inspect
import re
from annotationlib import Format
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import get_args

import msgspec
import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture

import cortex
from cortex.client import server_backend
from cortex.dispatch.catalog import OPERATIONS
from cortex.dispatch.routing import load_route
from cortex.documents.following import steps as following_steps
from cortex.ops.client.responses import decode_error
from cortex.ops.operation import ClientStep, Declaration, FollowingStep, Operation, RepositoryStep, RouteName
from cortex.server.problems import encode_problem
from cortex.trust.repository import steps as repository_steps

SOURCE = Path(cortex.__file__).parent
ROUTING_FILES = (
    "client/server_backend.py",
    "dispatch/erasing.py",
    "dispatch/invoke.py",
    "dispatch/local_backend.py",
    "dispatch/missing_private.py",
    "dispatch/pipeline.py",
    "dispatch/routing.py",
    "ops/calls.py",
    "memory/ops/private/files.py",
)


def list_steps(operation: Operation) -> Iterator[Callable]:
    if operation.private.route:
        yield load_route(operation.private.route)
    if operation.steps.repository:
        yield repository_steps._STEPS[operation.steps.repository]
    if operation.following != "none":
        yield following_steps._STEPS[operation.following]
    if operation.remote.on_client:
        yield server_backend._STEPS[operation.remote.on_client]


def list_type_names(annotation: object) -> set[str]:
    """Read an annotation as text, because steps import many of their types only for the type checker."""
    return set(re.findall(r"\w+", str(annotation)))


def test_each_declared_step_takes_its_operations_request() -> None:
    for operation in OPERATIONS:
        for step in list_steps(operation):
            signature = inspect.signature(step, annotation_format=Format.STRING)
            accepted = list_type_names(signature.parameters["request"].annotation)
            returned = list_type_names(signature.return_annotation)
            assert accepted & {"R", operation.request.__name__}, (operation.name, step)
            assert returned & {"R", operation.response.__name__}, (operation.name, step)


def test_each_step_is_declared_by_an_operation() -> None:
    assert {operation.steps.repository for operation in OPERATIONS} == {None, *get_args(RepositoryStep)}
    assert {operation.private.route for operation in OPERATIONS} == {None, *get_args(RouteName)}
    assert {operation.following for operation in OPERATIONS} == set(get_args(FollowingStep))
    assert {operation.remote.on_client for operation in OPERATIONS} == {None, *get_args(ClientStep)}


def test_a_write_must_declare_its_order() -> None:
    with pytest.raises(AssertionError, match="must declare its order"):
        Declaration("test.write", effect="write", runs_on="machine", method="write")(OPERATIONS[0].run)


def test_routing_has_no_untyped_signature() -> None:
    paths = {SOURCE / name for name in ROUTING_FILES}
    paths |= {Path(inspect.getfile(step)) for operation in OPERATIONS for step in list_steps(operation)}
    for path in paths:
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                signature = f"{ast.unparse(node.args)} {ast.unparse(node.returns)}"
                assert "Any" not in list_type_names(signature), (path, node.name)


@pytest.mark.parametrize("method", ["show", "history"])
@pytest.mark.parametrize("reason", ["forgotten", "unknown_fact"])
def test_a_missing_fact_has_its_reason_from_any_server(home: Path, method: str, reason: str) -> None:
    with cortex.open(home / "memory.db", embedder_kind="none") as memory:
        erased = memory.forget(memory.store("The office opens at 8").id).id
        with pytest.raises(cortex.NotFound) as caught:
            getattr(memory, method)(erased if reason == "forgotten" else "0123abcd")
    problem = msgspec.json.decode(encode_problem(caught.value))
    reworded = problem | {"detail": "another wording"}

    assert caught.value.reason == reason
    assert decode_error(404, msgspec.json.encode(reworded), "server").reason == reason
