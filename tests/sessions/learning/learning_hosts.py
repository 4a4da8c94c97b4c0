"""Databases, messages and model replies for the tests of background learning."""

import json
import re
import secrets
from pathlib import Path

import pytest

import cortex
from postgres_servers import SIGNING_KEY, needs_postgres

STORES = ["sqlite", pytest.param("postgres", marks=needs_postgres)]


def create_database(request: pytest.FixtureRequest, store: str, folder: Path) -> str:
    return str(folder / "chat.db") if store == "sqlite" else request.getfixturevalue("postgres").create_database()


def open_host(database: str, folder: Path, **options):
    return cortex.open(database, home=folder, embedder_kind="none", signing_key=SIGNING_KEY, **options)


def list_items(prompt: str) -> list[str]:
    """List the items in a prompt's messages, which have the form "I own ITEM"."""
    return re.findall(r"^U\d+ I own (\S+)", prompt, re.MULTILINE)


def read_items(prompt: str) -> str:
    """Reply with a fact for each item. Its wording differs each time, so that a second copy cannot pass as a repeat."""
    facts = [
        {"text": f"Owns {item} (n{secrets.randbelow(10**9)}).", "turn": f"U{number}", "quote": item}
        for number, item in enumerate(list_items(prompt), 1)
    ]
    return json.dumps({"facts": facts})


def list_learned_items(user) -> list[str]:
    return sorted(fact.content.split()[1] for fact in user.export() if "learned" in fact.tags)
