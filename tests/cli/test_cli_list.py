"""`cortex list --full` wraps facts on a terminal, and keeps each on one line in a pipe."""

import pytest
from tests.cli.argv import drive

from cortex.cli import terminal

PROSE = "Invoices are sent on the third of each month,\nunless that is a \x1b[2J holiday in the customer's country."


def list_lines(monkeypatch: pytest.MonkeyPatch, width: int) -> list[str]:
    monkeypatch.setattr(terminal, "is_terminal", lambda _: True)
    monkeypatch.setenv("COLUMNS", str(width))
    return drive(["list", "--full"])[1].decode().splitlines()


@pytest.mark.parametrize("width", [12, 41, 80])
def test_terminal_shows_all_of_a_fact_within_its_width(monkeypatch: pytest.MonkeyPatch, width: int) -> None:
    text = f"{PROSE} {'請求書は毎月送る' * 9} https://example.com/{'long/' * 30} cafe\u0301"
    drive(["store", text])

    first, *rest = list_lines(monkeypatch, width)

    assert max(map(terminal.count_cells, [first, *rest])) <= width
    assert all(line.startswith("  ") for line in rest)
    assert "".join(terminal.join_lines(text).split()) in "".join([first, *rest]).replace(" ", "")


def test_lines_break_between_words(monkeypatch: pytest.MonkeyPatch) -> None:
    drive(["store", PROSE])

    assert terminal.join_lines(PROSE) in " ".join(line.strip() for line in list_lines(monkeypatch, 40))


def test_long_fact_is_truncated_on_a_terminal_but_not_in_a_pipe(monkeypatch: pytest.MonkeyPatch) -> None:
    drive(["store", "word\n" * 600 + "end"])

    (piped,) = drive(["list"])[1].decode().splitlines()

    assert "word ↵ " * 600 + "end" in piped
    shown = " ".join(line.strip() for line in list_lines(monkeypatch, 80))
    assert f"[1,003 more characters: cortex show {piped[:8]}]" in shown
