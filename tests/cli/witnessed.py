"""A team whose server can be restored, returned to a snapshot or replaced, while its URL stays the same."""

import shutil
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

from tests.cli.teams import Teammate
from tests.cli.test_cli_project_documents import Company, CountingSite

MARK = "server not verified"


class WitnessedCompany(Company):
    def restart(self, change: Callable[[Path], object] = lambda _folder: None) -> None:
        """Stop the server, change its folder, and serve on the same port."""
        folder = self.server.folder
        self.server.close()
        change(folder)
        self.server = CountingSite(folder).serve(urlsplit(self.server.url).port)

    def close(self) -> None:
        self.server.close()

    def take_snapshot(self) -> None:
        self.restart(lambda folder: shutil.copytree(folder, folder.with_name("snapshot")))

    def return_to_snapshot(self) -> None:
        def replace(folder: Path) -> None:
            shutil.rmtree(folder)
            shutil.copytree(folder.with_name("snapshot"), folder)

        self.restart(replace)

    def back_up(self) -> Path:
        return self.server.back_up(self.team.folder / "backup.db")

    def lose_database(self, backup: Path) -> None:
        """Restore a backup after the database was lost. Its signing key has survived."""
        self.server.stop_serving()
        self.server.app.close()
        for path in self.server.folder.glob("memory.db*"):
            if path.name in ("memory.db", "memory.db-wal", "memory.db-shm"):
                path.unlink()
        self.server.restore(backup)


def read_state(mate: Teammate) -> str:
    return mate.ask("status")["sharing"]["history"]["state"]


def list_offers(mate: Teammate) -> list[str]:
    items = mate.ask("review", "--kind", "unshared")["items"]
    return sorted(item["facts"][0]["fact"]["content"] for item in items)


def has_text(mate: Teammate, text: str) -> bool:
    """Check whether any file of a person's Cortex has a text."""
    return any(text.encode() in path.read_bytes() for path in (mate.home / ".cortex").rglob("*") if path.is_file())
