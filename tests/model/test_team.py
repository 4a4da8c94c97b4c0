"""Random sequences of a team's actions share only what they should. CONTRIBUTING.md describes this test."""

import pytest
from tests.model.runs import check_fresh_seeds, check_seed
from tests.model.sequences import replay
from tests.model.team.machine import TeamMachine, TeamSequence

QUICK_SEEDS = range(3)
SOAK_ACTIONS = 10_000

SCRIPTS = {
    "an upload that a colleague has edited does not return with a disconnect": """
        start(bo='connected', layout='.cortex/team'); store(at='ana/shop'); connect(at='ana/shop', has_pattern=True)
        connect(at='bo/shop', has_pattern=True); revise(recent=2, at='bo/personal'); disconnect(at='ana/shop')
    """,
    "a device returns the text of a hosted client's preference when it ends it": """
        start(bo='device'); store_preference(at='ana/second', project='stock', by='hosted'); store(at='bo/shop')
        store_as_agent(at='bo/shop', replaces='shared'); store_as_agent(at='bo/shop', project='stock', replaces='shared')
    """,
    "rules stay current after their first importer has left, through a force-push and a restore": """
        start(layout='docs'); import_and_leave(); connect(); connect(at='bo/shop'); push(change='add'); read_rules()
        force_push(at='bo/shop', change='delete'); read_rules(at='bo/shop'); fetch(at='ana/shop'); read_rules()
        replace(); restore_server(at='bo/shop'); read_rules(at='bo/shop')
    """,
    "older rules are marked before a running client has learned of a rename": """
        start(bo='url'); follow(at='bo/shop'); read_rules(at='bo/shop'); rename_on_server(); force_push()
    """,
    "a document stays published although a restore repeats the end of a section": """
        start(bo='url'); connect(); follow(at='bo/shop'); restore_server(at='bo/shop', change='delete'); force_push()
        read_rules(); replace()
    """,
    "a batch's preference waits in place of the unshared fact that it replaces": """
        start(); store(); connect(); store_as_agent(kind='decision', replaces='shared', outage='rejecting')
        store_as_agent(replaces='private', kind='preference', also='decision')
        store_as_agent(replaces='private', kind='preference', also='decision', outage='dropping')
    """,
    "the review offers a preference in a project that was just renamed": """
        start(bo='url', layout='docs'); push(change='delete'); follow(at='bo/shop'); rename_on_server()
        fetch(at='bo/shop'); store_preference(by='command', at='bo/shop'); share_private(at='bo/shop', way='review')
    """,
    "a fact still waits after it was replaced in a disconnected project": """
        start(); connect(); store_as_agent(outage='refusing'); disconnect(); store_as_agent(replaces='private')
    """,
    "a device is briefed although its start hook receives a rename": """
        start(bo='device', layout='docs'); import_file(project='shop', at='bo/personal', is_private=True)
        follow(at='bo/shop'); push(at='bo/shop', change='edit', section=1); rename_on_server()
        start_session(at='bo/shop')
    """,
    "rules that were marked after a force-push stay marked when their project is renamed": """
        start(bo='url'); follow(at='bo/shop'); force_push(at='bo/shop', change='edit', section=1)
        change_key_in_outage(at='bo/shop', outage='rejecting'); rename_on_server()
    """,
    "a clone repairs a server that was restored to before the first import": """
        start(); connect(); restore_server(); read_rules()
    """,
    "a device's read follows a rename that arrives during its import": """
        start(bo='device'); follow(at='bo/shop'); store(at='bo/shop'); store(at='bo/shop', is_private=True); sync()
        push(at='bo/shop'); rename_on_server(); read_rules(at='bo/shop')
    """,
    "a folder stays shared if it was never read between two connections": """
        start(layout='docs'); connect(); follow(); disconnect(); push(change='delete'); connect()
    """,
    "a rule stays private if its clone connects again after a force-push, until it replaces the server's": """
        start(layout='docs'); follow(); connect(); force_push(change='add', section=1); disconnect(); connect()
        replace(at='ana/shop'); read_rules(); push(change='delete', section=1); read_rules()
    """,
    "a file that was untracked while connecting is shared once it is pushed": """
        start(layout='docs'); draft(change='add'); follow(); connect(); push(); read_rules()
    """,
    "a file that was deleted just before connecting ends on the server": """
        start(bo='url', layout='docs'); follow(at='bo/shop'); follow(); push(change='delete'); connect()
    """,
    "a file that was deleted just before connecting does not stay as a private fact": """
        start(layout='docs'); follow(); push(change='delete'); connect()
    """,
    "a rule that was edited just before connecting does not stay as a private fact": """
        start(); follow(); push(); connect()
    """,
    "a team file that was edited just before connecting does not stay as a private fact": """
        start(layout='.cortex/team'); follow(); push(); connect()
    """,
    "a team file that was deleted just before connecting does not stay as a private fact": """
        start(layout='.cortex/team'); follow(); push(change='delete'); connect()
    """,
    "the server's version of a team file replaces that of a clone that is behind": """
        start(bo='url', layout='.cortex/team'); follow(); push(at='bo/shop'); follow(at='bo/shop'); connect()
    """,
    "a client's read keeps its private facts if the project is renamed again before its import": """
        start(bo='url', layout='docs'); follow(at='bo/shop'); store(at='bo/shop'); push(); rename_on_server()
        list_facts(at='bo/personal', scope='all'); revise(at='bo/shop'); store(at='bo/shop', is_private=True)
        rename_on_server()
    """,
    "private facts return to a folder that pointed to a fork when it was last used": """
        start(); connect(has_pattern=True); store(); store(is_private=True); rename_on_server(); search_in_fork()
        disconnect()
    """,
    "private facts stay with their folder through a rename and a disconnect": """
        start(); connect(has_pattern=True); follow(); store(is_private=True); rename_on_server(); read_rules()
        disconnect(); store(is_private=True); push(); connect(has_pattern=True); disconnect(); push(); connect()
    """,
    "all projects include a local project and the server's project of the same name": """
        start(bo='url'); connect(); store(project='stock'); store(at='bo/shop', project='stock')
        list_facts(scope='all'); export(scope='all')
    """,
    "a preference briefs only its author until it is shared": """
        start(bo='url'); connect(); store_preference(); store_preference(at='bo/shop', by='hosted')
        ask_for_preference(); ask_for_preference(way='prompt'); ask_for_preference(way='hosted')
        ask_for_preference(at='bo/shop', way='prompt'); store_preference(by='command')
        store_as_agent(kind='preference'); share_private(); ask_for_preference(at='bo/shop', way='agent')
    """,
    "a device is briefed as the owner of its hub": """
        start(bo='device'); connect(); store_preference(at='bo/shop', by='hosted'); ask_for_preference(at='bo/shop')
        store_as_agent(at='bo/shop', kind='preference'); ask_for_preference(at='bo/shop'); ask_for_preference()
    """,
    "an agent's facts outlast each kind of outage": """
        start(); connect(); store(); store_as_agent(outage='refusing', replaces='shared')
        store_as_agent(outage='rejecting', also='preference'); store_as_agent(outage='dropping', also='decision')
    """,
    "an agent's replacement is kept if only its response was lost": """
        start(); connect(); store(); store_as_agent(outage='dropping', replaces='shared')
    """,
    "sharing a key's value does not bring back its earlier private value": """
        start(); connect(); change_key_in_outage(count=2)
    """,
    "a fact that waits to replace another can be shared after a move": """
        start(); connect(has_pattern=True); store(); store_as_agent(outage='refusing', replaces='shared')
        move(project='stock')
    """,
    "an agent's preference can replace a fact of a project that was renamed on its server": """
        start(); connect(); store(); rename_on_server(); store_as_agent(kind='preference', replaces='shared')
    """,
}


class ShortTeamMachine(TeamMachine):
    steps = 40


@pytest.mark.parametrize("seed", QUICK_SEEDS, ids=lambda seed: f"{TeamMachine.choose_role(seed)}-{seed}")
def test_seeded_team_sequence_keeps_the_promises(seed: int) -> None:
    check_seed(seed, ShortTeamMachine)


@pytest.mark.parametrize("name", SCRIPTS)
def test_team_script_keeps_the_promises(name: str) -> None:
    replay(SCRIPTS[name], TeamSequence)


@pytest.mark.soak
@pytest.mark.timeout(0)
def test_fresh_team_sequences_keep_the_promises(capsys: pytest.CaptureFixture[str]) -> None:
    with capsys.disabled():
        check_fresh_seeds(TeamMachine, SOAK_ACTIONS)
