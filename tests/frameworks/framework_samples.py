"""Identifiers and values that the adapters must handle."""

import json
from pathlib import Path

from cortex.client.api import SyncCortex

SECRET = "ghp_" + "x7Kq9ZmT2vLp4RbN8cWy3HdJ5fGs6AeU1oXi"
RANDOM_ID = "i0VpEBOWfbZAVaBSo63bbH6xnAbn"
# Each of these would equal another under some folding, escaping, pattern or truncation.
USERS = [
    *("ana", "Ana", "ANA", "^ana", "%41na", "ana ", " ana", "ana/x", "ana%2fx", "ana%2Fx", "an_", "an%", "an*", "%"),
    *(
        "user",
        "-",
        "é",
        "e\u0301",
        "É",
        "ß",
        "ss",
        "k",
        "\u212a",
        "ı",
        "i",
        "İ",
        "ana\u200b",
        "ana\n",
        "\ud800",
        "安娜",
    ),
    *("a" * 600, "a" * 601, "A" * 600, "x7Kq9ZmT2vLp4RbN8cWy3HdJ5fGs"),
]


def is_on_disk(folder: Path, text: str) -> bool:
    return any(text.encode() in path.read_bytes() for path in folder.glob("memory.db*"))


def list_exported(memory: SyncCortex, folder: Path) -> list[str]:
    """Return the text of every revision that the database can still export."""
    path = folder / "everything.jsonl"
    path.unlink(missing_ok=True)
    memory.export_facts(str(path), all_projects=True, history=True)
    return sorted(json.loads(line)["content"] for line in path.read_text().splitlines())
