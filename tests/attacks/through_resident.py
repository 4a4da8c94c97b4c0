"""A pytest plugin with which the attack tests verify through a real resident process, and expect the same findings.

PYTHONPATH=tests pytest -p tests.attacks.through_resident -m "not soak" tests/attacks
"""

from collections.abc import Iterator
from contextlib import closing
from typing import Any

import msgspec
import pytest
from tests.resident.machines import SECONDS, Machine

from cortex.app import App
from cortex.cli import thin_client
from cortex.errors import BY_KIND
from cortex.ledger.findings import Verification
from cortex.settings import Settings
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.votes.log import VerifyVotes

COMMANDS = {VerifyLedger: ("ledger", Verification), VerifyVotes: ("vote-ledger", VotesReport)}


def list_options(request: Any) -> list[str]:
    changed = [field for field in msgspec.structs.fields(request) if getattr(request, field.name) != field.default]
    return [f"--{field.name}" if getattr(request, field.name) else f"--no-{field.name}" for field in changed]


def run_forwarded(machine: Machine, settings: Settings, words: list[str]) -> dict[str, Any]:
    """Send a command with these settings to the machine's resident process. Each test has another Cortex home."""
    environ = machine.environ | {
        "CORTEX_HOME": str(settings.home),
        "CORTEX_DB": str(settings.db),
        "CORTEX_WITNESSES": ",".join(settings.witnesses),
    }
    invocation = thin_client._describe_invocation() | {"environ": environ, "folder": str(machine.work)}
    with pytest.MonkeyPatch.context() as patch, closing(thin_client._Exchange(words)) as exchange:
        patch.setenv("HOME", str(machine.folder))
        patch.delenv("USERPROFILE", raising=False)
        patch.setattr(thin_client, "_find_home", lambda _: str(machine.home))
        patch.setattr(thin_client, "_describe_invocation", lambda: invocation)
        patch.setattr(thin_client, "ACCEPT_SECONDS", SECONDS)
        patch.setattr(thin_client, "SILENCE_SECONDS", SECONDS)
        response = exchange.run()
    assert response is not None
    assert response[0] == "done", "the resident process must run the command"
    return msgspec.json.decode(response[2][-1][1])


@pytest.fixture(scope="session", autouse=True)
def _verify_through_resident(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    call_directly = App.call

    async def call(app: App, request: Any, **options: Any) -> Any:
        if type(request) not in COMMANDS:
            return await call_directly(app, request, **options)
        log, report_type = COMMANDS[type(request)]
        words = [log, "verify", "--json", *list_options(request)]
        if not thin_client.is_forwardable(words):
            return await call_directly(app, request, **options)
        output = run_forwarded(machine, app.context.settings, words)
        if error := output.get("error"):
            raise BY_KIND[error["kind"]](error["message"], error["hint"])
        return msgspec.convert(output, report_type)

    with closing(Machine(tmp_path_factory.mktemp("resident"))) as machine, pytest.MonkeyPatch.context() as patch:
        machine.environ.pop("USERPROFILE", None)  # The resident process refuses a client with another value.
        with machine.open() as memory:
            memory.store("A database lets the resident process start")
        machine.start_resident()
        patch.setattr(App, "call", call)
        yield
