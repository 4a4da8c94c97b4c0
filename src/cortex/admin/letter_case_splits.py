"""Diagnosis of projects and fact keys whose names differ only in letter case."""

import shlex
from itertools import islice

from cortex.db.connect import Tx
from cortex.memory.facts import spellings

SPLITS_SHOWN_MAX = 10


def diagnose_splits(tx: Tx) -> list[tuple[str, str]]:
    """Return a finding and a hint for each split. A split may be intended, so Cortex never joins one by itself."""
    splits = [
        (
            f"the projects {_join_names(names)} differ only in letter case",
            f"if they are the same, run `cortex project rename {shlex.join((names[1], names[0]))} --join`",
        )
        for names in spellings.list_split_projects(tx)[: SPLITS_SHOWN_MAX + 1]
    ]
    splits += [
        (
            f"the fact keys {_join_names(keys)} in {project!r} differ only in letter case",
            f"if they are the same, move the facts of one with `cortex revise ID --key {shlex.quote(keys[0])}`",
        )
        for project, keys in islice(spellings.iter_split_keys(tx), SPLITS_SHOWN_MAX + 1)
    ]
    more = ("more names differ only in letter case", "run `cortex doctor` again after joining these")
    return splits if len(splits) <= SPLITS_SHOWN_MAX else [*splits[:SPLITS_SHOWN_MAX], more]


def _join_names(names: list[str]) -> str:
    return " and ".join(map(repr, names))
