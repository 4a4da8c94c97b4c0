"""Sequences in which the model test has found a fault."""

import pytest
from tests.model.sequences import replay

SCRIPTS = {
    "a correction follows a file that was moved and edited since the backup": """
        start(sources=('notes',)); revise(); back_up(); move_file(); edit_entry(); restore()
    """,
    "a cut-off table does not revive half of a forgotten row": """
        start(sources=('table',)); forget(); truncate_table()
    """,
    "a shared entry keeps its history when its private file moves": """
        start(sources=('diary',)); share_private(pick=1); move_file(); edit_published_entry_and_forget()
    """,
    "a shared note keeps its history when it is edited": """
        start(sources=('memory',)); share_private(pick=1); edit_published_entry_and_forget(version='shared')
    """,
    "a shared note keeps its history when it moves": """
        start(sources=('memory',)); share_private(pick=1); move_file(); edit_published_entry_and_forget()
    """,
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_sequence_keeps_the_promises(name: str) -> None:
    replay(SCRIPTS[name])
