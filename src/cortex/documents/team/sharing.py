"""Writing facts to the team files of a working tree. This runs on the user's machine, also with a team server."""

import os
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Literal, NamedTuple

from msgspec import Struct, structs

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.sensitive import personal
from cortex.base.system import files as disk
from cortex.db.connect import connect
from cortex.documents.formats import conflict_markers
from cortex.documents.stored.team import HISTORY_NOTE, TEAM_FOLDER, normalize_text
from cortex.documents.team import files
from cortex.documents.team.files import TEAM_FILE_BYTES_MAX, TEAM_FILES_MAX, TeamFile
from cortex.documents.team.model import LinkTeamFiles, ReadTeamMemory, TeamLink, read_state
from cortex.errors import Conflict, CortexError, Forbidden, NotFound, Unavailable
from cortex.git.program import Git
from cortex.memory.facts import lookup
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.model import is_resolved_false
from cortex.memory.ops.facts.read import FactView, ShowFact
from cortex.memory.recall import ranks
from cortex.ops import refuse_secrets
from cortex.ops.operation import Request
from cortex.sessions.kept import captured
from cortex.settings import Settings
from cortex.settings.project_detection import USER

Call = Callable[[Request[Any]], Any]
ShareOutcome = Literal["added", "updated", "unchanged", "removed"]


class SharedFile(Struct, frozen=True, kw_only=True):
    """A fact and its file. `personal` lists the kinds of personal data that it seems to contain."""

    id: str
    path: str
    outcome: ShareOutcome
    personal: list[str] = []


class SharedFiles(Struct, frozen=True, kw_only=True):
    """The files of the shared facts, in request order."""

    files: list[SharedFile]
    notes: list[str]


class _Placed(NamedTuple):
    fact: FactView
    file: TeamFile
    outcome: ShareOutcome
    note: str | None = None


def share_facts(call: Call, settings: Settings, git: Git, project: str, names: Iterable[str]) -> SharedFiles:
    """Check all facts, then write their files. Nothing is written if one of them cannot be shared."""
    facts = {fact.id: fact for fact in [_read_shareable(call, settings, project, name) for name in names]}
    links = {link.fact: link for link in call(ReadTeamMemory(project=project)).links}
    existing = _read_working_files(git.root)
    placed = []
    for fact in facts.values():
        placed.append(one := _place(git, fact, existing, links))
        existing[one.file.path] = one.file
    changed = [one for one in placed if one.outcome != "unchanged"]
    _check_targets(git, [one.file.path for one in changed], len(existing))
    notes = [one.note for one in placed if one.note]
    new_links = [
        TeamLink(fact=one.fact.id, file=one.file.id, revision=one.fact.revision)
        for one in placed
        if one.outcome != "unchanged" or not (one.fact.id in links or read_state(one.fact.revisions)[0])
    ]
    try:
        if new_links:
            call(LinkTeamFiles(links=new_links, project=project))
    except Forbidden:
        notes.append("you cannot write to the server, so your copies will not follow later edits of the files")
    for one in changed:
        _write(git.root / one.file.path, files.format_file(one.file))
    if changed:
        notes += [f"commit {TEAM_FOLDER}; teammates get it from the remote's default branch", HISTORY_NOTE]
    return SharedFiles(files=list(map(_report, placed)), notes=notes)


def remove_files(call: Call, settings: Settings, git: Git, project: str, names: Iterable[str]) -> SharedFiles:
    """Delete the files of facts from the working tree. Nothing is deleted if one of them has no file."""
    links = {link.fact: link for link in call(ReadTeamMemory(project=project)).links}
    existing = _read_working_files(git.root)
    owners: dict[str, str] = {}
    for name in names:
        if _is_private(settings, name):
            raise NotFound(f"cannot take back {name}: it is private", "pass the id of a shared fact")
        fact: FactView = call(ShowFact(id=name, history=True))
        paths = _find_own_paths(fact, links.get(fact.id), existing) if fact.project == project else []
        if not paths:
            raise NotFound(
                f"cannot take back {shorten_id(fact.id)}: this working tree has no file for it in {TEAM_FOLDER}",
                "if it was shared, merge the default branch first",
            )
        owners |= dict.fromkeys(paths, fact.id)
    _check_targets(git, list(owners), 0)
    for path in owners:
        try:
            (git.root / path).unlink()
        except OSError as error:
            raise Unavailable(f"cannot delete {path}: {error.strerror}", "fix that, then try again") from None
    return SharedFiles(
        files=[SharedFile(id=fact_id, path=path, outcome="removed") for path, fact_id in owners.items()],
        notes=[f"commit {TEAM_FOLDER}; a fact ends for everyone once its file leaves the default branch", HISTORY_NOTE],
    )


def _find_own_paths(fact: FactView, link: TeamLink | None, existing: dict[str, TeamFile]) -> list[str]:
    """Find the files that state a fact. Raises Conflict if its file has a text that the fact never had."""
    state = read_state(fact.revisions)[0]
    file_ids = {files.derive_file_id(fact.id), state and state.file, link and link.file}
    texts = {normalize_text(one.content) for one in fact.revisions}
    own = [file for file in existing.values() if file.id in file_ids]
    if edited := next((file for file in own if file.content not in texts), None):
        raise Conflict(
            f"cannot take back {shorten_id(fact.id)}: {edited.path} has another text now",
            "delete the file yourself if that text should go too",
        )
    stated = {file.content for file in own} or {normalize_text(fact.content)}
    return [file.path for file in existing.values() if file.content in stated]


def _read_shareable(call: Call, settings: Settings, project: str, name: str) -> FactView:
    if _is_private(settings, name):
        raise Conflict(
            f"cannot share {name}: it is private", f"run `cortex private share {name}`, then share its new id"
        )
    fact: FactView = call(ShowFact(id=name, history=True))
    try:
        _check_fact(fact, project)
        file = files.check_file(files.describe_fact(fact))
        for field, text in _list_texts(file):
            refuse_secrets.refuse_secret(field, text, "revise it to say where the secret is stored instead")
        if files.parse_file(file.path, files.format_file(file))[0] != file:
            raise Conflict(
                "it would not be read back unchanged from Markdown",
                "simplify its tags, key, comments or <private> parts",
            )
    except CortexError as error:
        error.message = f"cannot share {shorten_id(fact.id)}: {error.message}"
        raise
    return fact


def _is_private(settings: Settings, name: str) -> bool:
    """Look on this machine first, so that a server never learns a private id."""
    if not settings.private_db.exists():
        return False
    with closing(connect(settings.private_db, busy_timeout_ms=settings.busy_timeout_ms)) as tx, suppress(NotFound):
        return bool(lookup.resolve(tx, name, EVERYWHERE))
    return False


def _check_fact(fact: FactView, project: str) -> None:
    now = max(times.now(), fact.recorded_at)
    if fact.project == USER:
        raise Conflict("facts in `user` are personal", "store its text in this project if it applies to the team")
    if fact.project != project:
        raise Conflict(f"it is in the project {fact.project!r}, not in {project!r}", "share it from that repository")
    if ranks.is_episode(fact) or fact.thread is not None:
        raise Conflict("it is an episode or part of a conversation", "store the lesson as a fact, and share that")
    if fact.retired_at is None and (captured.is_candidate(fact) or ranks.is_unconfirmed(fact)):
        raise Conflict("a hook captured it, and it is not confirmed", "accept it first: `cortex review`")
    has_ended = (fact.valid_until is not None and fact.valid_until <= now) or (fact.key and fact.slot_now != fact.id)
    if fact.retired_at or has_ended or fact.valid_from > now or is_resolved_false(fact):
        raise Conflict(
            "it is not a current fact", "store it again if it is true; `cortex share --remove` deletes its file"
        )


def _list_texts(file: TeamFile) -> list[tuple[str, str]]:
    return [("content", file.content), ("type", file.type), ("key", file.key or ""), *(("tag", t) for t in file.tags)]


def _read_working_files(root: Path) -> dict[str, TeamFile]:
    """Read the working tree's files, only to find the file of a fact. They are never stored."""
    found = []
    for path in sorted((root / TEAM_FOLDER).rglob("*")):
        relative = path.relative_to(root).as_posix()
        if any(map(conflict_markers.is_conflict_copy, relative.split("/"))):
            continue
        if files.is_fact_path(relative) and path.is_file() and not path.is_symlink():
            with suppress(CortexError, OSError):  # `_place` never overwrites such a file
                found.append(files.parse_file(relative, disk.read_start(path, TEAM_FILE_BYTES_MAX + 1))[0])
    return {file.path: file for file in files.separate_copies([file for file in found if file])}


def _place(git: Git, fact: FactView, existing: dict[str, TeamFile], links: dict[str, TeamLink]) -> _Placed:
    """Choose the file of a fact: its own, one with the same text, that of the fact that it replaced, or a new one."""
    wanted, (state, read_at), link = files.describe_fact(fact), read_state(fact.revisions), links.get(fact.id)
    by_id = {file.id: file for file in existing.values()}
    own = next(filter(None, map(by_id.get, (state.file if state else "", link.file if link else "", wanted.id))), None)
    history = {one.revision: _sum_up(files.describe_fact(one)) for one in fact.revisions}
    is_revised = history.get(max(read_at, link.revision if link else 0)) != _sum_up(wanted)
    if own is not None:
        return _update_own(git, fact, own, is_edited=_sum_up(own) not in history.values(), is_revised=is_revised)
    if same := next((file for file in existing.values() if file.content == wanted.content), None):
        return _Placed(fact, same, "unchanged")
    if state is not None and not state.deleted:
        note = f"{state.path} is on the default branch, but not in this working tree"
        if is_revised:
            raise Conflict(f"cannot share {shorten_id(fact.id)}: {note}", "merge the default branch first")
        return _Placed(fact, structs.replace(wanted, id=state.file, path=state.path), "unchanged", note)
    texts = {one.id: one.content for one in fact.slot} | {one.id: one.content for one in fact.replaced}
    earlier = set(map(normalize_text, texts.values()))
    earlier_ids = {links[one].file for one in texts if one in links}
    if old := next((file for file in existing.values() if file.content in earlier or file.id in earlier_ids), None):
        wanted = structs.replace(wanted, id=old.id, path=old.path)
        return _Placed(fact, wanted, "updated") if old.content in earlier else _overwrite(git, fact, wanted)
    if os.path.lexists(git.root / wanted.path):
        raise Conflict(f"cannot share {shorten_id(fact.id)}: {wanted.path} cannot be read", "repair or delete the file")
    rival = next((file for file in existing.values() if wanted.key and file.key == wanted.key), None)
    return _Placed(fact, wanted, "added", f"{rival.path} has the same key: delete it if outdated" if rival else None)


def _update_own(git: Git, fact: FactView, own: TeamFile, *, is_edited: bool, is_revised: bool) -> _Placed:
    wanted = structs.replace(files.describe_fact(fact), id=own.id, path=own.path)
    if all(one.key is None for one in fact.revisions):  # another fact had the file's key, or it was added by hand
        wanted = structs.replace(wanted, key=own.key)
    if files.compute_sums(own) == files.compute_sums(wanted):
        return _Placed(fact, own, "unchanged")
    if not is_edited:
        return _Placed(fact, wanted, "updated")
    if not is_revised:
        return _Placed(fact, own, "unchanged", f"{own.path} was edited after it was shared, and is left as it is")
    return _overwrite(git, fact, wanted)


def _sum_up(file: TeamFile) -> list[str]:
    return files.compute_sums(structs.replace(file, key=None))


def _overwrite(git: Git, fact: FactView, file: TeamFile) -> _Placed:
    if any(path == file.path for path, _ in git.list_dirty()):
        raise Conflict(
            f"cannot share {shorten_id(fact.id)}: {file.path} has uncommitted edits", "commit or delete the file first"
        )
    return _Placed(fact, file, "updated", f"{file.path} had other edits: check `git diff`")


def _check_targets(git: Git, paths: list[str], file_count: int) -> None:
    if paths and file_count > TEAM_FILES_MAX:
        raise Conflict(f"cannot share: {TEAM_FOLDER} may have at most {TEAM_FILES_MAX:,} files", "delete some")
    for path in paths:
        if any((git.root / part).is_symlink() for part in (Path(path), *Path(path).parents[:-1])):
            raise Conflict(f"cannot share: {path} is behind a symbolic link", f"make {TEAM_FOLDER} an ordinary folder")
    if ignored := git.select_ignored(path for path in paths if not (git.root / path).exists()):
        path = min(ignored)
        raise Conflict(
            f"cannot share: git ignores {path}, so it would never be committed",
            f"change the rule that `git check-ignore -v {path}` shows",
        )


def _write(target: Path, content: bytes) -> None:
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
        mode = (target if target.exists() else target.parent).stat().st_mode & 0o666
        disk.replace_atomically(target, content)
        with suppress(OSError):  # some file systems have no permissions
            target.chmod(mode)
    except OSError as error:
        raise Unavailable(f"cannot write {target}: {error.strerror}", "fix that, then share again") from None


def _report(placed: _Placed) -> SharedFile:
    kinds = [match.kind for _, text in _list_texts(placed.file) for match in personal.find(text)]
    return SharedFile(
        id=placed.fact.id, path=placed.file.path, outcome=placed.outcome, personal=list(dict.fromkeys(kinds))
    )
