"""Random sequences of a team's actions bring no unadmitted text to a colleague. CONTRIBUTING.md describes this test."""

import pytest
from tests.model.admission.machine import AdmissionMachine, AdmissionSequence
from tests.model.admission.world import TOTALS
from tests.model.runs import check_fresh_seeds, check_seed
from tests.model.sequences import replay

QUICK_SEEDS = range(2)
SOAK_ACTIONS = 10_000

SCRIPTS = {
    "a pin from before the policy ends with its author's trust": """
        start(shop='open'); dispute(); withdraw_votes(person='dee'); toggle_pin(by='dee/cursor'); set_policy()
        lower(person='dee')
    """,
    "a restore keeps a replacement that is newer than its backup": """
        start(shop='open'); back_up(); store_rival(kind='decision', way='replaces', pick=1, by='ana'); restore()
    """,
    "one person's tools neither admit nor hide a fact, but two people do": """
        start(); store(); support(people='cy'); support(people='ben'); support(people='dee')
        dispute(people='cy'); dispute(people='dee')
    """,
    "a restore keeps a policy that is newer than its backup": """
        start(shop='open'); store(); back_up(); set_policy(); restore(); store()
    """,
    "a person can propose a key's value after one for now and one for the future": """
        start(); store(option='key'); store(option='future'); store(option='key')
    """,
    "the maintainer's agent cannot hide a fact by resolving it": """
        start(); resolve(by='ana/codex', truth='false')
    """,
    "a correction brings no text from the open project to which a fact was moved": """
        start(); move(by='ana', to='wiki'); revise(by='ben', change='text')
    """,
    "anyone can bring back a retracted line of an open project after a restore": """
        start(shop='open', vouched=('dee', 'cy', 'ana', 'ben')); back_up()
        import_document(to='wiki', by='ci', headings='BC', ends_missing=False); retract(by='author', pick=1)
        restore(); unretract(pick=2, by='cy/codex')
    """,
    "votes do not admit a fact of the project user": """
        start(shop='reviewed', vouched=('dee', 'ben', 'ana', 'cy'))
        back_up()
        dispute(people='ana ben', tools=2, pick=0)
        store(option='anchor', by='ben', to='user', kind='knowledge')
        restore()
        vouch(level='standard', by='ana', person='dee')
        vouch(person='dee', by='ana', level='standard')
        rename(place='shop', by='ana/codex')
        set_policy(by='ana', policy='wiki open')
        import_document(headings='BC', by='ana', to='user', ends_missing=False)
        set_policy(policy='shop open', by='ana')
        import_document(headings='BC', ends_missing=True, to='shop', by='dee')
        lower(person='dee', by='ana')
        vouch(by='ana', person='ben', level='standard')
        retract(by='cy/claude-code', pick=5)
        set_policy(by='ana', policy='shop reviewed')
        set_policy(by='dee/codex', policy='shop open')
        store(option='none', to='user', kind='knowledge', by='ben/codex')
        move(to='user', erases=True, pick=1, by='author')
        support(pick=0, people='ben', tools=1)
        store_rival(pick=3, by='ana', way='replaces', kind='knowledge')
        support(pick=0, tools=2, people='cy')
        support(tools=2, pick=0, people='ben cy')
        import_export(to='wiki', pick=0, by='cy/claude-code', is_edited=True)
        support(tools=1, pick=3, people='ana')
    """,
    "a dispute returns when a fact is admitted for the second time": """
        start(); store(by='cy/codex'); decide(by='ana', choice='accept'); dispute(people='ana ben', tools=2)
        undo_decision(by='ana'); decide(by='ana', choice='accept')
    """,
}


class ShortAdmissionMachine(AdmissionMachine):
    steps = 20


@pytest.mark.parametrize("seed", QUICK_SEEDS, ids=lambda seed: f"{AdmissionMachine.choose_role(seed)}-{seed}")
def test_seeded_admission_sequence_keeps_the_promises(seed: int) -> None:
    check_seed(seed, ShortAdmissionMachine)


@pytest.mark.parametrize("name", SCRIPTS)
def test_admission_script_keeps_the_promises(name: str) -> None:
    """Replaying asserts the model's invariants after each step."""
    replay(SCRIPTS[name], AdmissionSequence)


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_fresh_admission_sequences_keep_the_promises(capsys: pytest.CaptureFixture[str]) -> None:
    TOTALS.clear()
    with capsys.disabled():
        check_fresh_seeds(AdmissionMachine, SOAK_ACTIONS)
        for name, count in sorted(TOTALS.items()):
            print(f"model: {count:9,} {name}")
