"""`cortex doctor` tells a new installation from a lost database."""

from pathlib import Path

from tests.cli.argv import run


def test_new_installation_passes_and_names_the_next_step(home: Path) -> None:
    answer = run(["doctor", "--json"])

    assert answer.exit_code == 0
    assert "cortex install" in answer.body["checks"][0]["hint"]
    assert not (home / ".cortex/cortex.db").exists()


def test_lost_database_fails(home: Path) -> None:
    run(["store", "Invoices go out on the 3rd", "--json"])
    (home / ".cortex/cortex.db").unlink()

    assert run(["doctor", "--json"]).exit_code == 1
