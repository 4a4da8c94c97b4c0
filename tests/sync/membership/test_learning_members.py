"""Background learning in a cluster of real processes."""

import shutil
import sys

import pytest
from tests.sessions.learning.learning_hosts import list_items, read_items
from tests.sessions.learning.mock_model import serve_replies

from cortex.bench.cluster.local_cluster import start_cluster
from cortex.bench.cluster.local_node import wait_for
from suites import needs

pytestmark = needs("etcd", sys.platform == "linux" and shutil.which("etcd"), "make etcd")


def list_learned(node, user):
    return node.call("POST", "/v1/users/list", {"user": user, "tags": ["learned"]})["facts"]


def add_and_wait(nodes, round_name):
    """Add a message for another user on each node, and wait until all nodes have their facts."""
    items = [f"{round_name}-{node.name}" for node in nodes]
    for node, item in zip(nodes, items, strict=True):
        node.call("POST", "/v1/users/add", {"user": node.name, "messages": [f"I own {item}"]})

    def has_fact(node, item):
        return any(item in fact["content"] for fact in list_learned(node, item.partition("-")[2]))

    wait_for("the facts", lambda: all(has_fact(node, item) for node in nodes for item in items))
    return items


@pytest.mark.usefixtures("forked_nodes")
def test_one_member_learns_and_another_takes_over(tmp_path):
    with serve_replies(read_items) as model:

        def turn_on(node):
            node.environment = model.environ | {"CORTEX_SERVE_LEARN": "on", "CORTEX_LEARN_PAUSE_SECONDS": "1"}

        with start_cluster(tmp_path, prepare=turn_on) as cluster:
            first = add_and_wait(cluster.nodes, "first")
            asked = [item for prompt in model.prompts for item in list_items(prompt)]
            followers = cluster.list_followers()
            cluster.wait_for_leader().kill()
            second = add_and_wait(followers, "second")
            learned = [fact["content"] for node in followers for fact in list_learned(followers[0], node.name)]

    assert sorted(asked) == first
    # A request may be repeated while the leader changes, but only one reply is stored.
    assert [sum(item in content for content in learned) for item in second] == [1, 1]
    later = [item for prompt in model.prompts for item in list_items(prompt)][len(asked) :]
    assert set(later) == set(second)
