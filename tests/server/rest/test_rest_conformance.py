"""Requests generated from the OpenAPI document never crash the server, and responses match the document."""

from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
import schemathesis
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

from cortex.dispatch.catalog import OPERATIONS
from cortex.server.rest import openapi
from cortex.server.rest.routes import build_routes
from nodes import Node, run_server
from repositories import Repository
from suites import needs_package

pytestmark = needs_package("schemathesis")

CHECKS = [content_type_conformance, response_schema_conformance, status_code_conformance]
DESCRIBED = [
    found.ok()
    for found in schemathesis.openapi.from_dict(openapi.build_document(build_routes(OPERATIONS))).get_all_operations()
]
_CODE_ROUTES = {route for operation in OPERATIONS if operation.order == "home" for route in operation.http}
_MEMORY = [pytest.param(found, id=found.label) for found in DESCRIBED if found.label not in _CODE_ROUTES]
_CODE = [pytest.param(found, id=found.label) for found in DESCRIBED if found.label in _CODE_ROUTES]
# Names that exist in the workspace of a test. With generated names alone, nearly every answer would be "not found".
_EXISTING = {"tree": "draft", "session": "draft", "path": "shop.py", "name": "price", "target": "shop.py"}
# The node runs, reads or writes what these fields name, so they are never generated.
_MACHINE_FIELDS = {
    "/v1/workspaces": {"root_path": "{}/workspace"},
    "/v1/flush": {"to": "{}/flushed"},
    "/v1/flush/resolve": {"to": "{}/flushed"},
    "/v1/commands": {"command": "true"},
}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with run_server(tmp_path_factory.mktemp("conformance")) as made:
        yield made


def aim_at_workspace(case: schemathesis.Case, workspace: str, existing: set[str]) -> None:
    """Make a request name this workspace, and something that exists in each of the fields `existing`."""
    for part in (case.path_parameters, case.query, case.body):
        if isinstance(part, dict):
            part.update({name: _EXISTING[name] for name in existing & part.keys()})
            part.update({"workspace": workspace} if "workspace" in part else {})


def answer_as_described(
    node: Node, route: schemathesis.APIOperation, folder: Path, examples: int, workspace: str | None = None
) -> None:
    @settings(max_examples=examples, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    @given(case=route.as_strategy(), generated=st.sets(st.sampled_from(sorted(_EXISTING)), max_size=1))
    def check_case(case: schemathesis.Case, generated: set[str]) -> None:
        if workspace is not None:
            aim_at_workspace(case, workspace, _EXISTING.keys() - generated)
        if case.path == "/v1/hub/set":
            # The node calls this address, so it must never be a generated one.
            case.body = {"url": node.url, "key": node.key}
            case.media_type = "application/json"
        elif case.path in _MACHINE_FIELDS and isinstance(case.body, dict):
            case.body |= {name: value.format(folder) for name, value in _MACHINE_FIELDS[case.path].items()}
        elif isinstance(case.body, dict) and case.body.get("folder"):
            case.body["folder"] = str(folder)
        elif case.path == "/v1/locks" and isinstance(case.body, dict) and case.body.get("wait_seconds"):
            case.body["wait_seconds"] = 0.1  # a taken lock would be waited for longer than the client waits
        answer = case.call(base_url=node.url, headers={"Authorization": f"Bearer {node.key}"})
        assert answer.status_code != 500, answer.text
        case.validate_response(answer, checks=CHECKS)

    check_case()


@pytest.mark.parametrize("route", _MEMORY)
def test_responses_match_the_openapi_document(node: Node, route: schemathesis.APIOperation, tmp_path: Path) -> None:
    answer_as_described(node, route, tmp_path, examples=3)


@pytest.mark.soak
@pytest.mark.parametrize("route", _MEMORY)
def test_responses_match_the_openapi_document_in_a_long_run(
    node: Node, route: schemathesis.APIOperation, tmp_path: Path
) -> None:
    answer_as_described(node, route, tmp_path, examples=1_000)


@pytest.mark.soak
@pytest.mark.parametrize("route", _CODE)
def test_code_responses_match_the_openapi_document(
    node: Node, route: schemathesis.APIOperation, repository: Repository, tmp_path: Path
) -> None:
    repository.write({"shop.py": "def price():\n    return 1\n\n\nprice()\n"}).commit()
    with httpx2.Client(base_url=node.url, headers={"Authorization": f"Bearer {node.key}"}, timeout=120) as client:
        for earlier in client.get("/v1/workspaces").json()["workspaces"]:
            client.delete(f"/v1/workspaces/{earlier['id']}", params={"force": True}).raise_for_status()
        for path, fields in {
            "/v1/workspaces": {"name": "shop", "root_path": str(repository.root)},
            "/v1/sessions": {"name": "draft", "virtual": True},
            "/v1/vfs/edit": {"tree": "draft", "path": "shop.py", "old_text": "1", "new_text": "2"},
            "/v1/commands": {"name": "price", "command": "true", "allow_remote": True},
        }.items():
            client.post(path, json=fields).raise_for_status()
    answer_as_described(node, route, tmp_path, examples=60, workspace="shop")


def test_schemathesis_reads_every_endpoint() -> None:
    paths = openapi.build_document(build_routes(OPERATIONS))["paths"]

    assert sum(map(len, paths.values())) == len(DESCRIBED)
