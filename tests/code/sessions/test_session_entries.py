"""Session merges of entries that both sides added at the same place."""

from tests.code.sessions.shop import merge, read, start
from tests.repositories import Repository

FILES = {
    "requirements.txt": "{}\n",
    "CHANGELOG.md": "- Add {}\n",
    "app.js": 'app.get("/{}", show);\n',
}


def write_entries(*names: str) -> dict[str, str]:
    return {path: "".join(map(line.format, names)) for path, line in FILES.items()}


def test_entries_of_both_sides_are_kept(shop: Repository) -> None:
    task = start(shop.write(write_entries("cart")).commit())
    task.write(write_entries("cart", "users"))
    shop.write(write_entries("cart", "taxes"))

    assert merge(shop).merged
    assert write_entries("cart", "taxes", "users") == {path: read(shop, path) for path in FILES}
