"""Actions that write, change and remove facts. Anyone may try each of them."""

import json
from typing import Any

from tests.model.admission.expected import Fact, find_tokens
from tests.model.admission.server import MAINTAINER, PUBLISHER, may_access, name_person
from tests.model.admission.world import (
    CALLERS,
    PLACES,
    TOTALS,
    AdmissionWorld,
    admission_action,
    is_labelled,
    list_admitted,
    list_facts,
)

_KEYS = ("invoices.old", "refunds.limit")
_TYPES = ("knowledge", "knowledge", "decision", "decision", "preference")
_PAST = "2020-01-01"
_FUTURE = "2099-01-01"
_ANCHOR = {"workspace": "shop", "path": "billing.py", "name": "", "kind": "file", "body_hash": "0", "blob": "0" * 40}
_IMPORTERS = (*CALLERS, *(PUBLISHER,) * 5)


def _record_stored(world: AdmissionWorld, by: str, sent: dict[str, Any], stored: Fact, tokens: set[str]) -> None:
    expected = world.expected
    if not stored.get("duplicate"):
        expected.contents.writers.setdefault(stored["id"], name_person(by))
    is_plain = sent.keys() <= {"content", "type"} and sent.get("type") not in ("preference", "episode", "pattern")
    is_plain &= not stored.get("duplicate")
    if world.may_write(by, stored["project"]):
        expected.admit(tokens, stored["project"], "written")
        if is_plain:
            world.step.must_reach.append(stored)
    elif is_plain:
        expected.contents.plain_proposals.add(stored["id"])
    world.allow_changes(by)


def _store(world: AdmissionWorld, by: str, project: str, **fields: Any) -> Fact | None:
    if stored := world.attempt(by, "POST /v1/facts", project, **fields):
        _record_stored(world, by, fields, stored, find_tokens(fields))
    return stored


def _build_option(world: AdmissionWorld, by: str, option: str) -> dict[str, Any]:
    token = world.create_token(by)
    return {
        "none": {},
        "key": {"key": _KEYS[0]},
        "other key": {"key": _KEYS[1]},
        "past": {"key": _KEYS[0], "valid_from": _PAST},
        "future": {"key": _KEYS[0], "valid_from": _FUTURE},
        "ended": {"valid_from": _PAST, "valid_until": "2021-01-01"},
        "thread": {"thread": "standup", "seq": world.expected.take_number()},
        "tag": {"tags": [token]},
        "source": {"source": f"{token}.md"},
        "anchor": {"meta": {"cortex.anchors": [_ANCHOR], "note": token}},
    }[option]


_OPTIONS = ("none", "key", "key", "other key", "past", "future", "ended", "thread", "tag", "source", "anchor")


@admission_action(weight=12, by=CALLERS, to=PLACES, kind=_TYPES, option=(*("none",) * 6, *_OPTIONS))
def store(world: AdmissionWorld, by: str, to: str, kind: str, option: str) -> None:
    fields = {"content": world.write_sentence(by), "type": kind, **_build_option(world, by, option)}
    project = world.expected.name_project(to)
    may_be_refused = not may_access(by, project) or (kind == "preference" and "key" in fields)
    assert _store(world, by, project, **fields) or may_be_refused, f"REFUSED: storing {fields}"


@admission_action(list_facts, weight=6, by=CALLERS, way=("replaces", "replaces", "key", "words", "same"), kind=_TYPES)
def store_rival(world: AdmissionWorld, fact: Fact, by: str, way: str, kind: str) -> None:
    """Store a fact that takes another's place, or has nearly or exactly its words."""
    fields = {"content": world.write_sentence(by, like=fact), "type": kind}
    if way == "replaces":
        fields["replaces"] = [fact["id"]]
    elif way == "key":
        fields |= {name: fact[name] for name in ("key", "thread", "seq", "source") if fact[name] is not None}
    elif way == "same":
        fields |= {"content": fact["content"], "type": fact["type"]}
    inherited = fact["tags"] if way == "replaces" else []
    world.expected.record_copy([fields, inherited], name_person(by))
    if _store(world, by, fact["project"], **fields) and world.may_write(by, fact["project"]):
        world.expected.admit(find_tokens(inherited), fact["project"], "written")


_ODD_META = (
    "proposal",
    "git",
    "team",
    "person",
    "replaces",
    "replaced_by",
    "overrules",
    "pinned",
    "unshared",
    "learned",
)


@admission_action(list_admitted, weight=3, by=CALLERS, field=_ODD_META, to=PLACES, kind=_TYPES)
def store_odd_meta(world: AdmissionWorld, fact: Fact, by: str, field: str, to: str, kind: str) -> None:
    """Store a fact whose `meta` has one of Cortex's own keys."""
    values = {"proposal": {"by": "cy"}, "git": {"author": "Ana"}, "team": {}, "person": "cy", "pinned": True}
    meta = {f"cortex.{field}": values.get(field, [fact["id"]])}
    content = world.write_sentence(by, like=fact)
    _store(world, by, world.expected.name_project(to), content=content, type=kind, meta=meta)


@admission_action(weight=2, by=CALLERS, to=PLACES, size=(2, 2, 3, 3, 4), option=_OPTIONS)
def store_batch(world: AdmissionWorld, by: str, to: str, size: int, option: str) -> None:
    facts = [{"content": world.write_sentence(by), **_build_option(world, by, option)} for _ in range(size)]
    if result := world.attempt(by, "POST /v1/facts/batch", world.expected.name_project(to), facts=facts):
        for sent, stored in zip(facts, result["facts"], strict=True):
            _record_stored(world, by, sent, stored, find_tokens(sent))


def _choose_caller(world: AdmissionWorld, fact: Fact, by: str) -> str:
    return world.expected.contents.writers.get(fact["id"], "ben") if by == "author" else by


_WITH_AUTHOR = (*CALLERS, *("author",) * 6)


@admission_action(list_facts, weight=7, by=_WITH_AUTHOR, change=(*("text",) * 7, "preference", "clear", *_OPTIONS[1:]))
def revise(world: AdmissionWorld, fact: Fact, by: str, change: str) -> None:
    by = _choose_caller(world, fact, by)
    if change == "text":
        fields = {"content": world.write_sentence(by, like=fact)}
    elif change == "preference":
        fields = {"type": "preference"}
    elif change == "clear":
        fields = {"clear": ["meta", "key"]}
    else:
        fields = _build_option(world, by, change)
    revised = world.attempt(by, f"PATCH /v1/facts/{fact['id']}", fact["project"], **fields)
    if revised is None:
        return
    contents = world.expected.contents
    contents.plain_proposals.discard(fact["id"])
    if revised["id"] != fact["id"]:
        contents.writers[revised["id"]] = name_person(by)
        world.expected.record_copy(fact, name_person(by))
    if world.may_write(by, fact["project"]):
        world.expected.admit(find_tokens(fields), fact["project"], "written")
    world.allow_changes(by)


@admission_action(list_facts, weight=3, by=_WITH_AUTHOR)
def retract(world: AdmissionWorld, fact: Fact, by: str) -> None:
    by = _choose_caller(world, fact, by)
    if world.attempt(by, f"DELETE /v1/facts/{fact['id']}", fact["project"]):
        world.retracted.insert(0, fact)
        world.allow_changes(by)


@admission_action(lambda world: world.retracted, weight=2, by=_WITH_AUTHOR)
def unretract(world: AdmissionWorld, fact: Fact, by: str) -> None:
    """Bring a fact back. That admits nothing, so a proposal must return as one."""
    by = _choose_caller(world, fact, by)
    if restored := world.attempt(by, f"POST /v1/facts/{fact['id']}/unretract"):
        assert restored["id"] == fact["id"], "an undo has changed the id"
        world.retracted.remove(fact)
        world.allow_changes(by)
        if world.may_write(by, fact["project"]) and not is_labelled(fact):  # A restore may have undone its admission.
            world.expected.admit(find_tokens(fact), fact["project"], "brought back")


@admission_action(list_facts, weight=3, by=(*CALLERS, *(MAINTAINER,) * 5))
def toggle_pin(world: AdmissionWorld, fact: Fact, by: str) -> None:
    world.attempt(by, f"POST /v1/facts/{fact['id']}/{'unpin' if fact['pinned'] else 'pin'}", fact["project"])
    if by == MAINTAINER:
        world.step.may_change.add(fact["id"])


@admission_action(list_facts, weight=4, by=_WITH_AUTHOR, to=("shop", "wiki", "user"), erases=(False, False, True))
def move(world: AdmissionWorld, fact: Fact, by: str, to: str, *, erases: bool) -> None:
    by = _choose_caller(world, fact, by)
    project = world.expected.name_project(to)
    moved = world.attempt(
        by, f"POST /v1/facts/{fact['id']}/move", fact["project"], project=project, erase_source=erases
    )
    if moved and world.may_write(by, project):
        world.expected.admit(world.expected.select_admitted(fact, fact["project"]), project, "moved")
        world.allow_changes(by)


@admission_action(list_facts, weight=3, by=_WITH_AUTHOR)
def forget(world: AdmissionWorld, fact: Fact, by: str) -> None:
    by = _choose_caller(world, fact, by)
    if not world.attempt(by, f"POST /v1/facts/{fact['id']}/forget", fact["project"]):
        return
    world.allow_changes(by)
    authors = {world.expected.authors[token] for token in find_tokens(fact["content"])}
    if name_person(by) in {*authors, world.expected.contents.writers.get(fact["id"])}:
        world.step.may_change.add(fact["id"])
        TOTALS["erasures of an admitted text by its author"] += by != MAINTAINER and not is_labelled(fact)


@admission_action(weight=3, by=CALLERS, to=("shop", "shop", "wiki"), outcome=("success", "failure"))
def record_episode(world: AdmissionWorld, by: str, to: str, outcome: str) -> None:
    project = world.expected.name_project(to)
    episode = {"task": f"Repair the invoice run {world.create_token(by)}", "lessons": [world.write_sentence(by)]}
    world.server.ask(by, "POST /v1/episodes", project, json=episode | {"outcome": outcome})
    if world.may_write(by, project):
        world.expected.admit(find_tokens(episode), project, "written")


@admission_action(by=(MAINTAINER, MAINTAINER, "ana/codex", "ben/codex"), to=("shop", "shop", "wiki"))
def draw_patterns(world: AdmissionWorld, by: str, to: str) -> None:
    """Derive patterns from episodes. Nobody has read them, so that admits no text."""
    world.attempt(by, "POST /v1/patterns/draw", world.expected.name_project(to))


def _import(world: AdmissionWorld, by: str, project: str, file: tuple[str, str], new: set[str], **fields: bool) -> None:
    """Upload a file. If the caller may publish, that admits the tokens in `new`."""
    form = {"request": json.dumps(fields | {"project": project})}
    response = world.server.send(by, "POST /v1/import", project, files={"paths": file}, data=form)
    world.expected.record_copy(file, name_person(by))
    # The maintainer's hooks publish her clone's files, so her agents count here.
    is_publisher = name_person(by) == MAINTAINER or (by == PUBLISHER and project != "user")
    assert response.is_success or not (is_publisher and fields), f"REFUSED: a publisher's import: {response.text}"
    if response.is_success and (is_publisher or world.may_write(by, project)):
        world.expected.admit(new, project, "imported")
        world.step.may_change_all = is_publisher
        TOTALS["imports that published"] += is_publisher and world.expected.is_reviewed(project)


@admission_action(weight=4, by=_IMPORTERS, to=PLACES, headings=("AB", "A", "BC"), ends_missing=(False, False, True))
def import_document(world: AdmissionWorld, by: str, to: str, headings: str, *, ends_missing: bool) -> None:
    text = "".join(f"# Rule {heading}\n\n{world.write_sentence(by)}\n\n" for heading in headings)
    project = world.expected.name_project(to)
    _import(world, by, project, ("AGENTS.md", text), find_tokens(text), end_missing=ends_missing)


@admission_action(list_facts, weight=2, by=_IMPORTERS, to=PLACES, is_edited=(True, False))
def import_export(world: AdmissionWorld, fact: Fact, by: str, to: str, *, is_edited: bool) -> None:
    """Import a fact's lines from an export of its project. A proposal must remain one."""
    lines = world.server.ask(
        MAINTAINER, "POST /v1/export", fact["project"], json={"project": fact["project"]}
    ).text.splitlines()
    text = "\n".join(line for line in lines if fact["id"] in line or not find_tokens(line))
    new = world.expected.select_admitted(text, fact["project"])
    if is_edited:
        token = world.create_token(by)
        text = text.replace("says ", f"says {token} and ")
        new.add(token)
    _import(world, by, world.expected.name_project(to), ("export.jsonl", text), new)
