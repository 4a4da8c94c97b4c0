"""The dashboard makes invisible characters in facts visible."""

from dashboard_client import Elements, Visitor

from injections import ATTEMPTS, WORD, find_invisible
from memory_harness import Memory

# The joiners of emoji and of Persian change what is seen.
JOINERS = "\u200c\u200d"


def test_no_injection_attempt_is_invisible(memory: Memory) -> None:
    facts = [memory.store(attempt) for attempt in ATTEMPTS]
    visitor = Visitor(memory).enter()

    for page in ("/search", f"/search?q={WORD}", "/ledger", *(f"/facts/{fact.id}" for fact in facts)):
        shown = Elements(visitor.get(page).text)

        assert WORD in shown.text, page
        assert not find_invisible(shown.text, f"\n{JOINERS}"), (page, find_invisible(shown.text, f"\n{JOINERS}"))
