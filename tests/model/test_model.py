"""Random sequences of actions lose, revive, double and leak nothing. CONTRIBUTING.md describes this test."""

from collections import Counter
from contextlib import closing
from unittest import mock

import pytest
from tests.model.actions.registry import ACTIONS
from tests.model.exemptions import EXEMPT, list_writing_operations
from tests.model.machine import MemoryMachine
from tests.model.runs import check_fresh_seeds, check_seed
from tests.model.sequences import Sequence

from cortex.base import metrics
from sampling import examples

QUICK_SEEDS = range(examples(4, 6))
SEEDED_ACTIONS = 1_000
SOAK_ACTIONS = 30_000
# Together they perform every action. Random sequences need over a thousand steps for that.
TOURS = (
    """
    start(sources=('memory', 'table')); share_private(pick=1); edit_published_entry_and_forget(); add_column()
    store(has_key=True); store_batch(); relate(); revise(); pin(); search(); start_session(); unpin(); back_up()
    replace(is_private=True); retract_and_undo(); review(decision='edit'); export(history=True); import_own_export()
    truncate_table(); damage_file_briefly(); add_conflict_copy(); import_again(); restore_truncated_backup()
    restore(); store_personal(); mislay_private_database(); rebuild_indexes(); rename_project()
    """,
    """
    start(sources=('memory',)); retract(); edit_dismissed_note(); add_entry(); edit_entry(); move_file()
    remove_file_briefly(); remove_entry_briefly(); delete_entry(); restate_and_delete_entry(); capture_rule()
    review(); record_episodes()
    end_session(has_lesson=True); back_up(is_encrypted=True); forget(); restore_damaged_database(table='transactions')
    """,
    """
    start(); learn(is_sure=False); decide_unsure(); learn(has_episode=True); undo_learning(); learn_again()
    send_bad_reply(); send_bad_reply(fault='unknown turn'); send_bad_reply(fault='unknown fact')
    send_bad_reply(fault='cut off'); store(); tidy(undo=True); learn(is_sure=False); decide_unsure(decision='discard')
    """,
    """
    start(sources=('team', 'diary')); store(); share_with_team(); send_bad_request()
    send_bad_request(fault='unknown id')
    send_bad_request(fault='secret'); send_bad_request(fault='secret in a batch'); import_and_end_document()
    import_erased_document_privately(); import_erased_document_privately(method='forget_many', was_private=True)
    move_from_other_project(); delete_other_project(); forget_by_tag(); store_batch(); remove_several()
    store_batch(); remove_several(method='retract_many'); back_up(); restore_deleted_database()
    """,
    """
    start(sources=('tracked', 'ignored'), has_hub=True); store_on_hub(); change_on_hub(); revise_on_both_sides()
    store(); sync(); back_up(); change_on_hub(change='pin'); revise_on_both_sides(winner='laptop'); rename_on_hub()
    forget_on_hub(); learn(); restore(reads_first=True)
    """,
    """
    start(sources=('team', 'handbook'), is_client=True); add_entry(); store_personal(); learn(has_episode=True)
    undo_learning(); record_episodes(); store(); review(); export(); back_up(is_encrypted=True); forget_by_tag()
    import_and_end_document(); move_from_other_project(is_private=True); delete_other_project(is_private=True)
    remove_several(); start_session(); mislay_private_database(); restore()
    """,
)


@pytest.mark.parametrize("seed", QUICK_SEEDS, ids=lambda seed: f"{MemoryMachine.choose_role(seed)}-{seed}")
def test_seeded_sequence_keeps_the_promises(seed: int) -> None:
    check_seed(seed, MemoryMachine)


@pytest.fixture
def operations(monkeypatch: pytest.MonkeyPatch) -> mock.Mock:
    """A stand-in for the metric that counts operations by their name and outcome."""
    counter = mock.Mock()
    monkeypatch.setattr(metrics, "OPERATIONS", counter)
    return counter


def check_coverage(performed: set[str], operations: mock.Mock) -> None:
    succeeded = {call.args[0] for call in operations.labels.call_args_list if call.args[-1] == "ok"}
    assert ACTIONS.keys() - performed == set(), "add the action to one of the TOURS"
    assert list_writing_operations() - succeeded - EXEMPT.keys() == set(), "add an action or an exemption"


@pytest.mark.timeout(900)
def test_tours_cover_every_action(operations: mock.Mock) -> None:
    performed: set[str] = set()

    for script in TOURS:
        with closing(Sequence()) as sequence:
            sequence.replay(script)
        performed.update(step.partition("(")[0] for step in sequence.steps)

    check_coverage(performed, operations)


@pytest.mark.soak
@pytest.mark.timeout(7200)
def test_seeded_sequences_cover_every_action(operations: mock.Mock) -> None:
    performed: Counter[str] = Counter()

    for seed in range(100, 200):
        if performed.total() >= SEEDED_ACTIONS and MemoryMachine.choose_role(seed) == "client":
            continue  # every action is possible locally, where it is cheaper
        performed.update(check_seed(seed, MemoryMachine))
        # Another version of Hypothesis draws other sequences, and may need a few more to reach a rare action.
        if performed.total() >= SEEDED_ACTIONS and performed.keys() == ACTIONS.keys():
            break

    check_coverage(set(performed), operations)


def test_exemptions_name_writing_operations() -> None:
    assert EXEMPT.keys() - list_writing_operations() == set()


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_fresh_sequences_keep_the_promises(capsys: pytest.CaptureFixture[str]) -> None:
    with capsys.disabled():
        check_fresh_seeds(MemoryMachine, SOAK_ACTIONS)
