"""The health endpoint is public, responds immediately, and reveals nothing private."""

import threading
from pathlib import Path

from in_process_node import InProcessNode

from cortex.admin.health import ReadHealth
from cortex.base import limits
from cortex.trust.ops.ledger.ledger import VerifyLedger
from memory_harness import Memory


def checks(answer: object) -> dict[str, str]:
    return {check["name"]: check["status"] for check in answer.json()["checks"]}  # type: ignore[attr-defined]


def test_health_needs_no_key_and_names_its_checks(node: InProcessNode) -> None:
    answer = node.get("/health", client=("203.0.113.5", 1))

    assert answer.status_code == 200
    assert answer.json()["status"] == "ok"
    assert list(checks(answer)) == ["database", "ledger", "embeddings", "connections", "cluster"]
    assert str(node.memory.path.parent) not in answer.text


def test_health_answers_while_every_reader_is_busy(node: InProcessNode) -> None:
    begun = threading.Semaphore(0)
    ending = threading.Event()
    ended: list[bool] = []

    async def busy() -> list[object]:
        return [node.memory.app.context.database._readers.submit(hold) for _ in range(2 * limits.READERS_MAX)]

    def hold(_tx: object) -> None:
        begun.release()
        ended.append(ending.wait(60))

    node.get("/health/live")
    node.memory._runner.run(busy())
    for _ in range(limits.READERS_MAX):
        begun.acquire()
    try:
        answer = node.get("/health")
        meanwhile = len(ended)
    finally:
        ending.set()

    assert answer.status_code == 200
    assert meanwhile == 0


def test_missing_database_returns_503(node: InProcessNode) -> None:
    kept = node.memory.path.rename(node.memory.path.with_suffix(".moved"))

    answer = node.get("/health")
    alive = node.get("/health/live")

    kept.rename(node.memory.path)
    assert answer.status_code == 503
    assert checks(answer)["database"] == "failed"
    assert alive.status_code == 200


def test_failed_verification_degrades_health_but_not_requests(memory: Memory) -> None:
    memory.store("one")
    memory.call(VerifyLedger())
    before = memory.call(ReadHealth()).checks[1]
    memory.sql().execute("UPDATE revision SET content = 'two'")
    memory.call(VerifyLedger())

    health = memory.call(ReadHealth())

    assert before.status == "ok"
    assert health.ok
    assert health.status == "degraded"
    assert health.checks[1].status == "degraded"


def test_a_missing_model_is_no_failure(memory: Memory, tmp_path: Path) -> None:
    assert memory.call(ReadHealth()).checks[2].status == "degraded"
