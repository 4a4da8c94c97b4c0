"""A volume that the image of an earlier release wrote, served by today's images."""

from collections.abc import Iterator
from typing import Any

import pytest
from containers import ROOT, Container, Podman, make_name
from image_builds import build_debian, run_build

RELEASES = {"0.3.0": "a10cab9f", "0.4.0": "09ed3a59"}

pytestmark = pytest.mark.soak


@pytest.fixture(scope="module", params=RELEASES)
def earlier_image(
    podman: Podman, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[str]:
    """A release's image, built from its own Dockerfile, which installs Debian's Python."""
    source = tmp_path_factory.mktemp("earlier")
    tag = f"localhost/{make_name()}"
    podman.run_tool("git", "-C", ROOT, "archive", "--output", source / "source.tar", RELEASES[request.param])
    podman.run_tool("tar", "-C", source, "-xf", source / "source.tar")
    run_build(podman, source / "Dockerfile", source, tag, f"BASE={build_debian(podman)}")
    yield tag
    podman("rmi", tag)


def fill_node(node: Container) -> list[str]:
    """Store, revise, retract and vote; the ids of the facts."""
    ids = [node.request("POST", "/v1/facts", content=f"Pump {n} serves field {n * 7}")["id"] for n in range(30)]
    node.request("PATCH", f"/v1/facts/{ids[0]}", content="Pump 0 was sold")
    node.request("DELETE", f"/v1/facts/{ids[1]}")
    for agent, vote in (("ana", "+1"), ("ben", "-1")):
        node.cortex("agent", "add", agent)
        node.cortex("vote", ids[2], vote, "--agent", agent, "--reason", "seen on site")
    return ids


def read_contents(node: Container, ids: list[str]) -> dict[str, Any]:
    key_files = "find /data -type f -name '*.key' -exec sha256sum {} + | sort"
    return {
        "facts": [node.request("GET", f"/v1/facts/{fact}/history") for fact in ids],
        "votes": node.request("GET", f"/v1/facts/{ids[2]}/votes")["votes"],
        "agent keys": [node.request("GET", f"/v1/agents/{agent}")["keys"] for agent in ("ana", "ben")],
        "API keys": sorted((key["id"], key["scopes"]) for key in node.request("GET", "/v1/keys")["keys"]),
        "key files": node.podman("exec", node.name, "sh", "-c", key_files).splitlines(),
    }


def drop_new_fields(now: Any, before: Any) -> Any:
    if isinstance(before, dict):
        return {name: drop_new_fields(now[name], value) for name, value in before.items()}
    if isinstance(before, list):
        return [drop_new_fields(*pair) for pair in zip(now, before, strict=True)]
    return now


@pytest.mark.parametrize("image", ["node_image", "edge_image"])
def test_an_upgrade_keeps_every_fact_vote_and_key(
    podman: Podman, earlier_image: str, image: str, request: pytest.FixtureRequest
) -> None:
    with podman.volume() as data:
        with podman.start(earlier_image, f"--volume={data}:/data") as old:
            old.check_health()
            old.create_key()
            revoked = old.request("POST", "/v1/keys", name="gone", scopes=["read"])["secret"]
            old.request("DELETE", "/v1/keys/gone")
            ids = fill_node(old)
            before = read_contents(old, ids)
            assert old.stop() == 0

        with podman.start(request.getfixturevalue(image), f"--volume={data}:/data") as new:
            new.key = old.key

            assert len(before["votes"]) == 2
            assert len(before["key files"]) >= 4, "of the node, the admin and two agents"
            assert drop_new_fields(read_contents(new, ids), before) == before
            assert (
                new.client.get(f"{new.url}/v1/facts", headers={"authorization": f"Bearer {revoked}"}).status_code == 401
            )
            assert ids[0] in str(new.request("POST", "/v1/search", query="which pump was sold"))
            new.cortex("vote", ids[3], "+1", "--agent", "ana")
            new.cortex("resolve", ids[2], "true")
            assert new.request("GET", "/v1/ledger/verify")["ok"]
            assert new.request("GET", "/v1/vote-ledger/verify")["ok"]
