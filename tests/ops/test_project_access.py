"""Project access patterns, matched in Python and in SQL."""

import apsw
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cortex.errors import CortexError
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.settings.project_detection import check_name

# Many of the signs that mean something in GLOB, in expressions or in SQL, so that names and patterns meet.
TEXTS = st.text(st.sampled_from("ab*?[]^-\\.+(|)$%_'\"é /"), max_size=8) | st.text(max_size=6)


def normalize_name(name: str) -> str | None:
    """A name as it is stored; None for what cannot name a project."""
    try:
        return check_name(name)
    except CortexError:
        return None


@given(patterns=st.lists(TEXTS, max_size=3), name=TEXTS)
@example(patterns=["[a]"], name="a")
@example(patterns=["[a]"], name="[a]")
@example(patterns=["a?"], name="ab")
@example(patterns=["a*a"], name="a")
@example(patterns=["*"], name="[")
@example(patterns=["e\u0301*"], name="\u00e9t\u00e9")
def test_sql_filter_matches_the_same_projects(patterns: list[str], name: str) -> None:
    reach = ProjectAccess(tuple(p for p in patterns if "\x00" not in p and p.isprintable()))
    named = normalize_name(name)
    if named is None:
        return
    condition, bindings = reach.to_sql("name")

    found = apsw.Connection(":memory:").execute(
        f"SELECT {condition} FROM (SELECT :given AS name)", {**bindings, "given": named}
    )

    assert found.fetchone() == (int(reach.includes(named)),)


@given(name=TEXTS)
def test_without_a_star_a_pattern_is_one_name(name: str) -> None:
    named = normalize_name(name)
    if named is not None and "*" not in named:
        reach = ProjectAccess((named,))

        assert reach.includes(named)
        assert not reach.includes(f"{named}x")
        assert not reach.includes(named[1:])


@pytest.mark.parametrize(
    ("pattern", "seen", "hidden"),
    [
        ("billing*", ["billing", "billing-eu", "billing/x"], ["Billing", "a billing", "billin"]),
        ("owner/*", ["owner/", "owner/repo", "owner/a/b"], ["owner", "owners/repo"]),
        ("*-eu", ["-eu", "billing-eu"], ["billing-eux", "eu"]),
        ("a*b*a", ["aba", "axbxa", "abba"], ["ab", "a", "aa"]),
    ],
)
def test_star_matches_any_text(pattern: str, seen: list[str], hidden: list[str]) -> None:
    reach = ProjectAccess((pattern,))

    assert seen == [name for name in [*seen, *hidden] if reach.includes(name)]


def test_pattern_with_many_stars_matches_quickly() -> None:
    assert not ProjectAccess(("a*" * 60 + "b",)).includes("a" * 120)


def test_empty_patterns_deny_all_and_none_allows_all() -> None:
    assert not ProjectAccess(()).includes("a")
    assert EVERYWHERE.includes("a")
    assert not EVERYWHERE.limited
    assert ProjectAccess(()).limited
