"""API keys and signing keys share one matcher and keep their own syntax."""

import re
from itertools import product

import apsw
import pytest

from cortex.base.project_patterns import match_globs, to_glob


def list_texts(alphabet: str, length_max: int) -> list[str]:
    return ["".join(letters) for length in range(length_max + 1) for letters in product(alphabet, repeat=length)]


def test_only_the_star_is_special_in_an_api_key_pattern():
    sql = apsw.Connection(":memory:")
    names = list_texts("a*?[]!", 3)
    sql.execute("CREATE TABLE project (name)")
    sql.executemany("INSERT INTO project VALUES (?)", [(name,) for name in names])

    for pattern in list_texts("a*?[]!", 4):
        expected = set(filter(re.compile(".*".join(map(re.escape, pattern.split("*")))).fullmatch, names))
        glob = to_glob(pattern)

        assert {name for name in names if match_globs([glob], name)} == expected, pattern
        assert {name for (name,) in sql.execute("SELECT name FROM project WHERE name GLOB ?", (glob,))} == expected
    sql.close()


@pytest.mark.parametrize("glob", ["team-?", "team-[a-c]", "team-[!x]", "team-*"])
def test_a_signing_key_has_shell_globs(glob):
    assert match_globs([glob], "team-b")
    assert not match_globs([glob], "Team-b")
