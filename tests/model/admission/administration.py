"""Actions that set the policy, rename projects, replace credentials and restore the server."""

import os
from copy import deepcopy
from unittest import mock

from tests.model.admission import invariants
from tests.model.admission.expected import Project
from tests.model.admission.server import MAINTAINER, PEOPLE, PUBLISHER
from tests.model.admission.world import MOSTLY_MAINTAINER, AdmissionWorld, admission_action

_PROJECTS = ("shop", "wiki")
# Most of the time, the shop is reviewed and the wiki is open.
_POLICIES = (*("shop reviewed",) * 5, "shop open", "wiki reviewed", "wiki open", "wiki open")


@admission_action(weight=4, policy=_POLICIES, by=MOSTLY_MAINTAINER)
def set_policy(world: AdmissionWorld, policy: str, by: str) -> None:
    place, admit = policy.split()
    project = world.expected.contents.projects[place]
    if not world.expected.is_reviewed(project.name):
        project.in_force = invariants.read_in_force(world, project)  # the existing facts must be admitted
    publishers = [PUBLISHER] if admit == "reviewed" else []
    route = f"POST /v1/projects/{project.name.replace('/', '%2F')}/policy"
    result = world.attempt(by, route, admit=admit, publishers=publishers, yes=True)
    if by == MAINTAINER:
        assert result, f"REFUSED: the policy {policy}"
        world.expected.reviewed -= set(project.names)
        world.expected.reviewed |= set(project.names if admit == "reviewed" else ())
    invariants.check_policy(world)


def _rename(world: AdmissionWorld, by: str, project: Project, names: list[str], *, join: bool) -> bool:
    expected = world.expected
    is_reviewed = expected.is_reviewed(project.name) or expected.is_reviewed(names[0])
    if not world.attempt(by, f"POST /v1/projects/{project.name.replace('/', '%2F')}/rename", new=names[0], join=join):
        return False
    assert by == MAINTAINER or not is_reviewed, f"RENAMED: {by} renamed a reviewed project"
    if is_reviewed:
        expected.reviewed |= {*project.names, *names}
    return True


@admission_action(place=_PROJECTS, by=MOSTLY_MAINTAINER)
def rename(world: AdmissionWorld, place: str, by: str) -> None:
    project = world.expected.contents.projects[place]
    name = f"acme/{place}{world.expected.take_number()}"
    if _rename(world, by, project, [name], join=False):
        project.names.insert(0, name)
    invariants.check_policy(world)


@admission_action(place=("wiki", "wiki", "shop"), by=MOSTLY_MAINTAINER)
def join(world: AdmissionWorld, place: str, by: str) -> None:
    """Join a project to the other one, which is then the shop. The team starts a new wiki."""
    projects = world.expected.contents.projects
    source = projects[place]
    target = projects["shop" if place == "wiki" else "wiki"]
    if _rename(world, by, source, target.names, join=True):
        target.names += source.names
        projects["shop"] = target
        projects["wiki"] = Project([f"acme/wiki{world.expected.take_number()}"])
        world.allow_changes(by)
    invariants.check_policy(world)


@admission_action(weight=2, person=PEOPLE)
def replace_credential(world: AdmissionWorld, person: str) -> None:
    world.server.replace_credential(person)


@admission_action(weight=2)
def back_up(world: AdmissionWorld) -> None:
    world.backup = world.server.site.back_up(world.name_file(".db")), deepcopy(world.expected.contents)


@admission_action(when=lambda world: world.backup)
def restore(world: AdmissionWorld) -> None:
    """Go back to the latest backup. The policy stays, and so do the facts that were in force both then and now."""
    path, saved = world.backup
    world.server.stop()
    with mock.patch.dict(os.environ, CORTEX_HOME=str(world.server.site.folder)):
        world.run_command("restore", path, "--db", world.server.site.db)
    world.server.start()

    expected = world.expected
    replaced = expected.contents
    # A restore keeps later corrections and admissions, in projects that may get their former names back.
    admitted = [
        (token, name, admission.way)
        for token, admissions in replaced.admissions.items()
        for admission in admissions
        for name in expected.list_names(admission.project)
    ]
    expected.contents = deepcopy(saved)
    for place, project in expected.contents.projects.items():
        recent = replaced.projects[place].in_force
        project.in_force = {fact_id: fact for fact_id, fact in project.in_force.items() if recent.get(fact_id) == fact}
    for token, name, way in admitted:
        expected.admit({token}, name, way)
    for tally in expected.contents.tallies.values():
        tally.ballots = {agent: ballot._replace(is_certain=False) for agent, ballot in tally.ballots.items()}
    for person in saved.vouched - replaced.vouched:
        expected.lower(person)
    world.decisions.clear()
    invariants.check_policy(world)
