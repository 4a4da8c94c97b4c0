"""The screen for all text that leaves this machine for a server, a hub, an embedder or a model.

An import contract in `pyproject.toml` lists the modules that can send. A hub gets signed ledger entries, which cannot
change, so a write to the shared database refuses what this screen would remove.
"""

import re
from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import Literal

from cortex.base.sensitive import credentials, private_tags
from cortex.base.sensitive.match import Match, redact, remove_overlaps, withhold

type Kind = Literal["search", "request", "fact", "application data"]


def screen(text: str, kind: Kind, *, has_ids: bool = False, known: Mapping[str, str] | None = None) -> str:
    """Return a text without its secrets and its `<private>` parts.

    - `search` is a prompt, a query or a passage to embed. It gets notes such as `[password removed]`.
    - `request` is for a language model. Each line is one item, so a tag without its partner hides only that line.
    - `fact` is for a server to store. Its markers make the server refuse, skip or mask it, as the secrets would.
    - `application data` is the same, but there `<private>` is ordinary text.

    With `has_ids`, a random string without a label is an id. `known` has the kinds of secrets found in related texts.
    """
    if kind == "request":
        return "\n".join(screen(line, "search", has_ids=True) for line in text.split("\n"))
    matches = [*(credentials.find_recognisable(text) if has_ids else credentials.find(text))]
    if kind != "application data":
        matches += private_tags.find(text)
    if known:
        repeats = _compile_secrets(frozenset(known)).finditer(text)
        matches += [Match(known[repeat[0]], *repeat.span()) for repeat in repeats]
    if not matches:
        return text
    replace = redact if kind == "search" else withhold
    return replace(text, remove_overlaps(matches))


@lru_cache(1)
def _compile_secrets(secrets: Collection[str]) -> re.Pattern[str]:
    return re.compile("|".join(map(re.escape, sorted(secrets, key=len, reverse=True))))
