"""Requests made up from the description: a node never fails, and answers as it says that it does."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import schemathesis
from hypothesis import HealthCheck, given, settings
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

from cortex.ops.catalog import OPERATIONS
from cortex.rest import openapi
from cortex.rest.routes import declared_routes
from nodes import Node, running

CHECKS = [content_type_conformance, response_schema_conformance, status_code_conformance]
DESCRIBED = [
    found.ok()
    for found in schemathesis.openapi.from_dict(openapi.document(declared_routes(OPERATIONS))).get_all_operations()
]
# These go to the worker and to the disk, so each example costs several times as much.
_CODE_ROUTES = {route for operation in OPERATIONS if operation.order == "home" for route in operation.http}
# The node runs, reads or writes what these fields name, so they are never generated.
_MACHINE_FIELDS = {
    "/v1/workspaces": {"root_path": "{}/workspace"},
    "/v1/flush": {"to": "{}/flushed"},
    "/v1/flush/resolve": {"to": "{}/flushed"},
    "/v1/commands": {"command": "true"},
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running(tmp_path_factory.mktemp("conformance")) as made:
        yield made


def answer_as_described(node: Node, place: int, folder: Path, examples: int) -> None:
    @settings(max_examples=examples, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    @given(case=DESCRIBED[place].as_strategy())
    def asked(case: schemathesis.Case) -> None:
        if case.path == "/v1/hub/set":
            # The node calls this address, so it must never be a generated one.
            case.body, case.media_type = {"url": node.url, "key": node.key}, "application/json"
        elif case.path in _MACHINE_FIELDS and isinstance(case.body, dict):
            case.body |= {name: value.format(folder) for name, value in _MACHINE_FIELDS[case.path].items()}
        elif isinstance(case.body, dict) and case.body.get("folder"):
            case.body["folder"] = str(folder)
        answer = case.call(base_url=node.url, headers={"Authorization": f"Bearer {node.key}"})
        assert 500 != answer.status_code, answer.text
        case.validate_response(answer, checks=CHECKS)

    asked()


@pytest.mark.parametrize("place", range(len(DESCRIBED)), ids=[found.label for found in DESCRIBED])
def test_a_node_answers_as_its_description_says(node: Node, place: int, tmp_path: Path) -> None:
    answer_as_described(node, place, tmp_path, examples=3)


@pytest.mark.soak
@pytest.mark.parametrize("place", range(len(DESCRIBED)), ids=[found.label for found in DESCRIBED])
def test_a_node_goes_on_answering_as_its_description_says(node: Node, place: int, tmp_path: Path) -> None:
    answer_as_described(node, place, tmp_path, examples=100 if DESCRIBED[place].label in _CODE_ROUTES else 1_000)
