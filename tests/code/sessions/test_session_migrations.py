"""Two new migrations with one version stop the merge of a session."""

import pytest
from tests.code.sessions.shop import merge, start
from tests.repositories import Repository


@pytest.mark.parametrize(
    ("ours", "theirs", "kinds"),
    [
        ("app/migrations/0002_email.py", "app/migrations/0002_phone.py", ["duplicate"]),
        ("db/V2__email.sql", "db/V2__phone.sql", ["duplicate"]),
        ("migrations/2026-01-01-a/up.sql", "migrations/2026-02-01-b/up.sql", []),
        ("a/migrations/0002_email.py", "b/migrations/0002_phone.py", []),
        ("db/migrations/2026_01_01_100_a.php", "db/migrations/2026_01_01_200_b.php", []),
    ],
)
def test_migrations_with_one_version_conflict(shop: Repository, ours: str, theirs: str, kinds: list[str]) -> None:
    task = start(shop)
    task.write({theirs: "phone = 1\n"})
    shop.write({ours: "email = 1\n"})

    assert kinds == [conflict.kind for conflict in merge(shop).conflicts]
