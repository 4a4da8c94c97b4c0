"""Hook replies for the model: a briefing at the start of a session, and a few relevant facts with each prompt."""

import os
import zlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import structs

from cortex import settings
from cortex.base import limits, times, token_count
from cortex.base.system import invocation
from cortex.base.system.files import stat_or_none
from cortex.errors import Corrupt, CortexError, Invalid
from cortex.hooks import activity, error_log, late_briefing, save_queue, sessions
from cortex.hooks.conversation import Conversation
from cortex.hooks.events import RUN, Event
from cortex.hooks.instruction_files import InstructionFiles, locate_document
from cortex.hooks.recall_from_file import HookFiles
from cortex.hooks.save_queue import QueuedFolders
from cortex.memory.anchors import stored
from cortex.memory.model import Fact
from cortex.memory.projects.project_location import ProjectLocation, locate_project, may_follow_files
from cortex.memory.prompts.hook_query import NO_FACTS, Correction, HookFacts, HookQuery
from cortex.memory.recall import arranging, briefings, fact_lines, line_writer, ranks, rule_files
from cortex.memory.recall.arranging import Arrangement
from cortex.parts import PartSlot
from cortex.sessions.activity.events import EventKind
from cortex.sessions.kept import captured, recent_sessions, session_turns
from cortex.settings import Settings, document_naming
from cortex.settings.project_detection import find_subfolder
from cortex.trust.repository import is_checkable

SUBAGENT_TOKENS_MAX = 600
# The number of a session's prompts that may get pointers to earlier sessions, and the room that those need.
POINTER_REPLIES_MAX = 2
POINTER_TOKENS_MAX = 150

ARRANGE_ANCHORS = PartSlot[Callable[[Settings, Event, HookFacts, list[Fact]], list[Fact]]]("hook anchors")


def answer_start(
    event: Event,
    flags: dict[str, str],
    files: HookFiles,
    location: ProjectLocation,
    unsaved: QueuedFolders | None = None,
    *,
    notes: Iterable[str] = (),
    notices: list[str] | None = None,
) -> list[str]:
    """Build the briefing for a new or compacted session. It is empty if the session has already seen all of it.

    `unsaved` are memory folders with changes that are not saved yet. `notes` are added within the token budget.
    `notices` takes lines for the user, if the client shows any.
    """
    config = files.settings
    home = settings.home()
    if save_queue.list_queued_paths(home):
        save_queue.start_saving(home)
    if not ((unsaved or has_memory(config)) and _begin_session(home, event)):
        return []
    budget = min(config.recall_tokens, limits.HOOK_RECALL_TOKENS)
    activity.note_use(config, event, location.name)
    query = HookQuery(project=location.name, former_projects=location.elsewhere, max_tokens=budget)
    select = partial(_select_for_start, event, query, files, unsaved)
    outdated = None
    if may_follow_files(config):
        from cortex.hooks import followed_files  # most memories follow no files

        files.close()  # the briefing must include the imported changes
        found, doubts = followed_files.select_current(config, flags, location.name, event.folder, select)
        notes = [*notes, *doubts]
        outdated = followed_files.read_results(config, location.name, has_doubts=bool(doubts))
    else:
        found = select()
    if (location.unconnected or location.left_local) and location.notice:
        notes = [*notes, location.notice]
    notes = [*notes, *_mention_proposals(event, found, notices), *_warn_of_outdated(event, files, location.name)]
    if event.source in {"resume", "fork"}:
        with sessions.open_session_state(home, event.context) as state:
            conversation = Conversation(event, state)
        found = structs.replace(found, facts=[fact for fact in found.facts if not conversation.starts_with(fact)])
    complete = {fact.id: fact.content for fact in found.facts}
    found = _fit_rule_files(config, event, location.name, structs.replace(found, notes=[*found.notes, *notes]), budget)
    # Only the text that the briefing shows is checked.
    outlines = [structs.replace(fact, content=line_writer.outline_fact(fact)) for fact in found.facts]
    found = structs.replace(found, facts=outlines)
    outlined = {fact.id for fact in found.facts if fact.content != complete[fact.id]}
    anchored = read_anchored(config, event.folder)
    if outdated is not None:
        found = outdated.mark_facts(found)
        anchored = outdated.mark_facts(anchored)
    found = _mark_gone(config, event, location.name, found, RUN.get().started)
    links = Arrangement(
        facts=[*anchored.facts, *found.facts], later=anchored.later | found.later, repeats=found.repeats
    )
    found = _attach_anchors(
        config, event, structs.replace(found, notes=[*found.notes, *anchored.notes]), anchored.facts
    )
    briefing = briefings.build_briefing(
        found.facts,
        max_tokens=budget,
        now=times.now(),
        apart=found.unvouched,
        notes=found.notes,
        links=links,
        unread=found.unread,
    )
    by_id = {fact.id: fact for fact in (*links.facts, *found.facts)}
    # An abridged fact may still be shown in full with a later prompt.
    shown = [
        _compute_checksum(by_id[fact.id], "…" if fact.abridged or fact.id in outlined else None)
        for fact in briefing.facts
    ]
    has_news = _record_briefing(event, location.name, found, briefing, shown)
    if event.source == "fork":
        briefing = _omit_inherited(briefing, by_id, conversation)
        has_news = bool(briefing.facts)
    if not has_news:
        activity.record_reply(config, event, location.name, "briefing", "")  # later tool calls are matched to it
        return []
    sent = [structs.replace(fact, content=complete.get(fact.id, fact.content)) for fact in briefing.facts]
    activity.record_reply(config, event, location.name, "briefing", briefing.text, sent)
    return [briefing.text]


def _fit_rule_files(config: Settings, event: Event, project: str, found: HookFacts, budget: int) -> HookFacts:
    """Name the rule files that do not fit. The agent will read them, so they are checked like its client's own."""

    def name_file(document: str) -> str:
        place = document_naming.build_place_naming(config, event.folder, project)
        return locate_document(place, document) or document

    fitted = rule_files.fit_rule_files(found, budget, name_file)
    kept = {fact.id for fact in fitted.facts}
    return structs.replace(fitted, loaded=[*found.loaded, *(fact for fact in found.facts if fact.id not in kept)])


def _mention_proposals(event: Event, found: HookFacts, notices: list[str] | None) -> list[str]:
    """Tell a maintainer of waiting proposals. Return the note for the briefing, if the client shows no notices."""
    if not found.waiting_proposals or event.source == "compact":
        return []
    from cortex.trust.admission.proposals import describe_queue  # only a maintainer needs it

    line = f"Cortex: {describe_queue(found.waiting_proposals)}"
    if notices is None:
        return [f"{line} Tell the user; do not run it yourself."]
    notices.append(line)
    return []


def _warn_of_outdated(event: Event, files: HookFiles, project: str) -> list[str]:
    if event.host in captured.FOLLOWED_CLIENTS:
        from cortex.hooks import outdated_notes  # a prompt does not need it

        with suppress(CortexError), closing(files), files.read_private() as tx:  # the selection has reported any damage
            return outdated_notes.describe_outdated(tx, event.host, project) if tx else []
    return []


def _select_for_start(event: Event, query: HookQuery, files: HookFiles, unsaved: QueuedFolders | None) -> HookFacts:
    if files.settings.has_hub_file:  # the import's sync may have just renamed the project
        query = structs.replace(query, project=files.locate_project(event.folder).name)
    with closing(files):
        return _select_with_unsaved(files, event, query, unsaved) if unsaved else _select(files, event, query)


def _record_briefing(
    event: Event, project: str, found: HookFacts, briefing: briefings.Briefing, shown: list[int]
) -> bool:
    """Record what the session has seen and what it lacks. Return whether anything was new to it."""
    with sessions.open_session_state(settings.home(), event.context) as state:
        has_news = sessions.mark_shown(state, [*shown, *(zlib.crc32(note.encode()) for note in found.notes)])
        state.lacks_facts = briefing.omitted > 0
        if event.source != "fork":
            state.omitted_rules = _list_omitted_rules(found, briefing)
    if event.source == "fork":  # its reply leaves out the inherited facts
        activity.watch_facts(event, project, briefing.facts)
    return has_news


def _list_omitted_rules(found: HookFacts, briefing: briefings.Briefing) -> list[str]:
    """List the learned preferences that did not fit. They rarely have the words of the prompts that they apply to."""
    skipped = {fact.id for fact in briefing.facts}.union(found.later)
    rules = [fact for fact in found.facts if ranks.is_learned(fact) and fact.type == "preference"]
    return [rule.id for rule in rules if rule.id not in skipped]


def _omit_inherited(
    briefing: briefings.Briefing, by_id: dict[str, Fact], conversation: Conversation
) -> briefings.Briefing:
    missing = [by_id[fact.id] for fact in briefing.facts if not conversation.has_line(by_id[fact.id])]
    return briefings.rebuild_briefing(briefing, missing, (), has_query=False)


def answer_subagent(event: Event, config: Settings) -> list[str]:
    """Build a short briefing of the pinned facts and the rules. The parent session's state does not change."""
    home = settings.home()
    if not (has_memory(config) and _begin_session(home, event)):
        return []
    with closing(HookFiles(config)) as files:
        project = files.locate_project(event.folder).name
        found = _ask_memory(files, HookQuery(project=project, folder=find_subfolder(event.folder)))
    place = document_naming.build_place_naming(config, event.folder, project)
    loaded = InstructionFiles(event.host, place)
    # Some subagents read no instruction files, so a pinned or repeated fact is shown even if it is in one.
    facts = [
        fact
        for fact in found.facts
        if fact.pinned or ranks.is_repeated(fact) or (_is_rule(fact) and not loaded.contain(fact))
    ]
    facts = arranging.insert_later([fact for fact in facts if fact.id not in found.unvouched], found)
    budget = min(config.recall_tokens, SUBAGENT_TOKENS_MAX)
    found = structs.replace(found, facts=facts, notes=found.notes if RUN.get().outage else [])
    found = _fit_rule_files(config, event, project, found, budget)
    notes = found.notes
    found = _add_caveats(config, event, project, found)
    by_id = {fact.id: fact for fact in found.facts}
    with sessions.open_session_state(home, event.context) as state:
        facts = found.facts
        if event.host == "codex":  # It names the subagent's own transcript, which may begin with the parent's.
            conversation = Conversation(event, state)
            facts = [fact for fact in facts if not conversation.has_line(fact)]
        briefing = briefings.build_briefing(
            facts, max_tokens=budget, now=times.now(), apart=found.unvouched, notes=notes, links=found, unread=0
        )
        sessions.mark_shown(state, [_compute_checksum(by_id[fact.id]) for fact in briefing.facts if not fact.abridged])
    if not (briefing.facts or notes):
        return []
    activity.record_reply(config, event, project, "briefing", briefing.text, briefing.facts)
    return [briefing.text]


def _is_rule(fact: Fact) -> bool:
    """Check whether a fact says how to work, or is something that the user asked to have remembered."""
    if ranks.is_unconfirmed(fact):
        return False
    is_decision = fact.type == "decision" and ranks.find_document(fact) is None
    return is_decision or fact.type == "preference" or captured.RULE_TAG in fact.tags or ranks.is_rule_section(fact)


def _begin_session(home: Path, event: Event) -> bool:
    """Prepare a session's state for a briefing. Return False if this event was already handled, or must wait."""
    with sessions.open_session_state(home, event.context) as state:
        if sessions.is_duplicate_event(state, f"start {event.source}"):
            return False
        if late_briefing.lacks_inherited_text(event.source, event.transcript):
            state.pending_start = event.source
            return False
        if state.pending_start == "fork" and event.resumes_briefing:
            return False
        state.pending_start = ""
        if event.host == "gemini":  # this briefing makes up for all earlier compactions
            late_briefing.scan_gemini_transcript(state, event.transcript)
        if event.source in {"compact", "clear"} or event.name.lower() == "postcompaction":
            sessions.reset_context(state, event.transcript)
        elif not event.resumes_briefing:
            state.told = []
        if event.source == "clear":  # after a compaction, the summary may still have a fact
            state.received = {}
            state.tools_read_at = ""
    sessions.forget_old(home)
    return True


def has_run_learn(config: Settings) -> bool:
    """Check, without opening a database, whether `cortex learn` has run on this memory."""
    return os.access(config.learn_lock, os.F_OK)


def announce_learned(event: Event, files: HookFiles, project: str) -> str | None:
    """Record which learned facts the coming briefing considers, and return the user's notice about the new ones."""
    from cortex.hooks import learned_news  # only users of `cortex learn` need it

    facts = learned_news.list_learned(files, project, "") + learned_news.list_waiting(files, project)
    if not facts or late_briefing.lacks_inherited_text(event.source, event.transcript):
        return None
    with sessions.open_session_state(settings.home(), event.context) as state:
        if sessions.is_duplicate_event(structs.replace(state), f"start {event.source}"):
            return None  # no briefing follows
        state.learned_until = max(fact.recorded_at for fact in facts)
    if event.source == "compact":
        return None  # the user may not be watching
    return learned_news.take_notice(files, project, facts)


def deliver_learned(event: Event, config: Settings) -> list[str]:
    """Return the facts learned since the briefing and the rules that it omitted, once, whatever the prompt says."""
    from cortex.hooks import learned_news  # only users of `cortex learn` need it

    if not (event.context and config.recall_prompt_tokens):
        return []
    with closing(HookFiles(config)) as files, sessions.open_session_state(settings.home(), event.context) as state:
        if state.pending_start:
            return []
        project = files.locate_project(event.folder).name
        facts = learned_news.list_learned(files, project, state.learned_until)
        state.learned_until = max((fact.recorded_at for fact in facts), default=state.learned_until)
        if state.omitted_rules:
            rules = [fact for fact in learned_news.list_learned(files, project, "") if fact.id in state.omitted_rules]
            facts += _mark_gone(config, event, project, HookFacts(facts=rules)).facts
            state.omitted_rules = []
        unseen = {fact.id: fact for fact in facts if _compute_checksum(fact) not in state.told}
        if not unseen:
            return []
        budget = min(config.recall_tokens, limits.HOOK_RECALL_TOKENS)
        briefing = briefings.build_briefing(list(unseen.values()), max_tokens=budget, now=times.now())
        shown = [unseen[fact.id] for fact in briefing.facts]
        sessions.mark_shown(state, list(map(_compute_checksum, shown)))
    activity.record_reply(config, event, project, "prompt", briefing.text, shown)
    return [briefing.text]


def answer_prompt(event: Event, config: Settings) -> list[str]:
    """Return corrections to the session's facts, and the unseen facts that match the prompt. Usually there are none."""
    from cortex.hooks import corrections
    from cortex.memory.prompts import terms
    from cortex.memory.prompts.corrections import add_remote  # the start hook needs none of them

    prompt = _shorten(_strip_markup(_drop_own_briefing(event)))
    if not (config.recall_prompt_tokens and has_memory(config)):
        return []
    if not terms.extract_request(prompt):
        prompt = ""
    with sessions.open_session_state(settings.home(), event.context) as state:
        # The first prompt describes the task, so use it to choose among the stored facts that the briefing omitted.
        loosely = state.lacks_facts and bool(prompt)
        state.lacks_facts = state.lacks_facts and not prompt
        is_opening = not state.has_task
        state.has_task = state.has_task or bool(prompt)
        state.corrected = {}
        corrections.read_tool_calls(config, event, state)
    if not (prompt or state.received):
        return []
    with closing(HookFiles(config)) as files:
        project = files.locate_project(event.folder).name
        activity.note_use(config, event, project)
        checked = corrections.check_locally(files, state.received)
        included = files.list_included(project) if checked.corrections else ()
        prompt = terms.drop_own_address(prompt, project)
        asked = {now_id: state.received[fact_id].recorded_at for fact_id, now_id in checked.elsewhere.items()}
        query = HookQuery(project=project, prompt=prompt, loosely=loosely, received=asked)
        found = _select(files, event, query) if prompt else _ask_for_corrections(config, query)
        changes = [each.label_included(included) for each in add_remote(checked, found.corrections)]
        notices = _deliver_corrections(config, event, project, state.received, changes)
        room = config.recall_prompt_tokens - sum(map(token_count.count, notices))
        may_point = not event.subagent and state.pointer_replies < POINTER_REPLIES_MAX and room >= POINTER_TOKENS_MAX
        pointed = _point_to_sessions(files, event, query, found, is_opening=is_opening) if may_point else []
    room -= sum(map(token_count.count, pointed))
    found = structs.replace(found, facts=[fact for fact in found.facts if not _is_saved_session(fact)])
    return notices + pointed + _deliver_matches(config, event, query, found, room, is_opening=is_opening)


def _point_to_sessions(
    files: HookFiles, event: Event, query: HookQuery, found: HookFacts, *, is_opening: bool
) -> list[str]:
    saved = [fact for fact in found.facts if _is_saved_session(fact)]
    if not (query.prompt and (saved or stat_or_none(files.settings.private_db))):
        return []
    from cortex.hooks.session_pointers import point_to_sessions  # the start hook does not need it

    try:
        return point_to_sessions(files, event, query.project, query.prompt, saved, is_opening=is_opening)
    except CortexError as error:  # the prompt still gets its facts
        error_log.write_line(settings.home(), f"pointers to earlier sessions were left out: {error.message}")
        return []


def _is_saved_session(fact: Fact) -> bool:
    return ranks.is_episode(fact) and session_turns.has_turns(fact.content)


def _ask_for_corrections(config: Settings, query: HookQuery) -> HookFacts:
    if not query.received:
        return NO_FACTS
    from cortex.hooks import recall_from_node  # only a server's client needs it

    return recall_from_node.select_shared_facts(config, query)


def _deliver_corrections(
    config: Settings, event: Event, project: str, received: dict[str, sessions.Received], changes: list[Correction]
) -> list[str]:
    from cortex.hooks import corrections
    from cortex.memory.prompts.corrections import NEW_TEXT_CHARS_MAX  # the start hook needs neither

    if not changes:
        return []
    with sessions.open_session_state(settings.home(), event.context) as state:
        notice, quoted = corrections.take_notice(state, received, changes)
        complete = [fact for fact in quoted if len(fact.content) <= NEW_TEXT_CHARS_MAX]
        sessions.mark_shown(state, list(map(_compute_checksum, complete)))
    if not notice:
        return []
    activity.record_reply(config, event, project, "prompt", notice, quoted)
    return [notice]


def _deliver_matches(
    config: Settings, event: Event, query: HookQuery, found: HookFacts, max_tokens: int, *, is_opening: bool
) -> list[str]:
    """Return the new facts that match a prompt, and pointers to its notes in the room that those leave."""
    found, notes = _split_notes(found, is_opening=is_opening)
    if not (found.facts or notes.facts) or max_tokens <= 0:
        return []
    from cortex.hooks import prompt_lines  # most prompts match nothing

    room = prompt_lines.measure_room(event.prompt, max_tokens)
    reply = _deliver_facts(config, event, query, found, room) if found.facts else []
    if not notes.facts:
        return reply
    from cortex.hooks import note_pointers  # many memories have no notes

    def is_known(conversation: Conversation, section: Fact) -> bool:
        return _is_known(conversation, section, notes.passages.get(section.id))

    notes = _add_caveats(config, event, query.project, notes)
    room -= sum(map(token_count.count, reply))
    return reply + note_pointers.point_to_notes(config, event, query, notes, room, is_known)


def _split_notes(found: HookFacts, *, is_opening: bool) -> tuple[HookFacts, HookFacts]:
    """Return the facts to quote, and the sections to point to. A later prompt mostly continues the session's work.

    A section is quoted if it may update a stored fact or be updated by one, because no file shows that.
    """
    sections = {fact.id for fact in found.facts if ranks.is_document_part(fact)}
    skipped = found.list_part_ids().union(() if is_opening else found.loose)
    quoted: set[str] = set()
    for older, later in found.later.items():
        if older in skipped or sections.issuperset((older, *later)):
            skipped.update(each for each in later if each not in found.note_parts)
        else:
            quoted.update((older, *later))
    facts = [fact for fact in found.facts if fact.id in quoted or fact.id not in sections]
    leads = [fact for fact in found.facts if fact.id in sections - quoted - skipped]
    later_facts = {older: later for older, later in found.later.items() if older in quoted}
    return structs.replace(found, facts=facts, later=later_facts), structs.replace(found, facts=leads)


def _deliver_facts(config: Settings, event: Event, query: HookQuery, found: HookFacts, max_tokens: int) -> list[str]:
    from cortex.hooks import prompt_lines  # most prompts match nothing

    project = query.project
    found = _add_caveats(config, event, project, found)
    checksums = {fact.id: _compute_checksum(fact, found.passages.get(fact.id)) for fact in found.facts}
    with sessions.open_session_state(settings.home(), event.context) as state:
        if sessions.is_duplicate_event(state, f"prompt {sum(checksums.values())}"):
            return []
        unseen = _list_unseen(found, Conversation(event, state))
        briefing = prompt_lines.write_lines(found, unseen, query.prompt or "", max_tokens)
        sessions.mark_shown(state, [checksums[fact.id] for fact in briefing.facts])
    if not briefing.facts:
        return []
    by_id = {fact.id: fact for fact in found.facts}
    activity.record_reply(config, event, project, "prompt", briefing.text, [by_id[fact.id] for fact in briefing.facts])
    return [briefing.text]


def _add_caveats(config: Settings, event: Event, project: str, found: HookFacts) -> HookFacts:
    """Mark the facts whose file, path or code has changed, without waiting for an import."""
    if any(fact.source or fact.meta for fact in found.facts) and may_follow_files(config):
        from cortex.hooks import followed_files  # most prompts show no imported fact

        found = followed_files.find_outdated(config, project).mark_facts(found)
    found = _mark_gone(config, event, project, found)
    return _attach_anchors(config, event, found, [])


def _list_unseen(found: HookFacts, conversation: Conversation) -> list[Fact]:
    """Return the facts that the model does not have yet, with at most one episode."""
    unseen = []
    has_episode = False
    for fact in found.facts:
        if has_episode and ranks.is_episode(fact):
            continue
        if not _is_known(conversation, fact, found.passages.get(fact.id)):
            unseen.append(fact)
            has_episode = has_episode or ranks.is_episode(fact)
    return unseen


def _is_known(conversation: Conversation, fact: Fact, passage: str | None) -> bool:
    is_shown = conversation.was_shown(_compute_checksum(fact, passage), _compute_checksum(fact))
    return is_shown or conversation.contains(fact, passage or fact.content)


def record_code_note(config: Settings, event: Event, kind: EventKind, text: str, facts: Sequence[Fact] = ()) -> None:
    """Record a code map or the notes after an edit. Nothing is recorded if code memory runs without a database."""
    if text and has_memory(config):
        activity.record_reply(config, event, locate_project(config, event.folder).name, kind, text, facts)


def read_anchored(config: Settings, folder: Path) -> HookFacts:
    if not (has_memory(config) and config.code_enabled != "off" and config.code_folder.is_dir()):
        return HookFacts(facts=[])
    try:
        with closing(HookFiles(config)) as files:
            return _ask_memory(files, HookQuery(project=files.locate_project(folder).name, anchored=True))
    except CortexError as error:
        error_log.write_line(settings.home(), f"facts about the code were left out: {error.message}")
        return HookFacts(facts=[])


def _attach_anchors(config: Settings, event: Event, found: HookFacts, anchored: list[Fact]) -> HookFacts:
    if not (anchored or stored.collect_records(found.facts)):
        return found
    if arrange := ARRANGE_ANCHORS.find():
        return structs.replace(found, facts=arrange(config, event, found, anchored))
    return structs.replace(found, facts=[stored.attach_states(fact, {}) for fact in found.facts])


def _mark_gone(
    config: Settings, event: Event, project: str, found: HookFacts, started: float | None = None
) -> HookFacts:
    if not any(map(is_checkable, (*found.facts, *found.loaded))):
        return found
    from cortex.hooks import gone_names  # many replies name no path or script

    return gone_names.mark_facts(config, event.folder, project, found, started)


def has_memory(config: Settings) -> bool:
    """Check for shared or private facts. Unlike `Place.exists`, raise Unavailable for an inaccessible folder."""
    return all(map(stat_or_none, config.place.shared_files)) or stat_or_none(config.private_db) is not None


def _drop_own_briefing(event: Event) -> str:
    """Return the prompt without the briefing that Copilot CLI puts before a subagent's task."""
    first, _, rest = event.prompt.partition("\n\n")
    return rest if event.subagent and first.startswith(fact_lines.INTRODUCTION) else event.prompt


def _strip_markup(prompt: str) -> str:
    """Remove client-added markup, a slash command and private text from a prompt, which may be sent to a server."""
    if "<" not in prompt and not prompt.lstrip().startswith(("/", "$")):
        return prompt
    from cortex.documents.formats import private_text  # few prompts need its patterns

    return private_text.strip_wrappers(_shorten(private_text.split_private(prompt)[0]))


def _shorten(prompt: str) -> str:
    from cortex.memory.prompts import terms  # the start hook does not need it

    if len(prompt) > terms.PROMPT_CHARS_MAX:  # The cut could separate a secret from the words that reveal it.
        from cortex.base import outgoing  # few prompts are this long

        prompt = outgoing.screen(terms.shorten_prompt(prompt, 2 * terms.PROMPT_CHARS_MAX), "search")
    return terms.shorten_prompt(prompt)


def _select_with_unsaved(files: HookFiles, event: Event, query: HookQuery, unsaved: QueuedFolders) -> HookFacts:
    from cortex.hooks import unsaved_notes  # parses the notes, which rarely change

    # Read the changes before the snapshot. One that is saved meanwhile then appears in at least one of the two results.
    files.close()
    try:
        changes = unsaved_notes.read_changes(files.settings, unsaved, event.host)
    except Corrupt, Invalid:  # The private database is damaged, which the selection reports.
        return _select(files, event, query)
    RUN.get().unsaved_ids.update(change.fact_id for change in changes.changed)
    found = _select(files, event, query) if has_memory(files.settings) else HookFacts(facts=[])
    return unsaved_notes.apply_changes(found, changes, query.project)


def _select(files: HookFiles, event: Event, query: HookQuery) -> HookFacts:
    """Return the facts for a query, except those that the client already reads in its own files."""
    config = files.settings
    place = document_naming.build_place_naming(config, event.folder, query.project)
    loaded = InstructionFiles(event.host, place)
    own_tag = captured.find_own_tag(event.host)
    folder = find_subfolder(event.folder)
    query = structs.replace(query, without_documents=tuple(loaded.documents), without_tag=own_tag, folder=folder)
    found = _ask_memory(files, query)
    # The query leaves out only private notes.
    found = structs.replace(found, facts=[fact for fact in found.facts if own_tag not in fact.tags])
    facts = [fact for fact in found.facts if not loaded.contain(fact)]
    if objected := [section for section in found.loaded if section.objection and loaded.contain(section)]:
        found = structs.replace(found, notes=[*found.notes, *rule_files.describe_objections(objected)])
    return structs.replace(found, facts=_drop_undone(config, event, arranging.insert_later(facts, found)))


def _drop_undone(config: Settings, event: Event, facts: list[Fact]) -> list[Fact]:
    """Leave out what another session has just taken back, and queue the save that hides it."""
    if not any(captured.is_from_session(fact.tags, fact.key) for fact in facts):
        return facts
    entries = recent_sessions.read_sessions(config.home)
    if not any((entry.unchecked_offsets or entry.has_new_file) and entry.session != event.session for entry in entries):
        return facts
    from cortex.sessions import unfinished  # usually no other session is in a turn

    rewound = [entry for entry in unfinished.list_rewound(config) if entry.session != event.session]
    if not rewound:
        return facts
    from cortex.sessions import rewinds  # it parses their transcripts

    for entry in rewound:
        save_queue.enqueue_again(config.home, save_queue.describe_session(entry, is_abandoned=False))
    is_stale = rewinds.make_stale_check(config, rewound)
    save_queue.start_saving(config.home)
    return [fact for fact in facts if not is_stale(fact.id, fact.key)]


def _ask_memory(files: HookFiles, query: HookQuery) -> HookFacts:
    """Query all sources, or only the shared facts if the private database is damaged."""
    config = files.settings
    try:
        select = _choose_back_end(config, may_embed=bool(query.prompt))
        return select(files, query)
    except CortexError as error:
        from cortex.memory.projects import private_damage  # a database is rarely damaged

        files.close()
        damage = private_damage.find_damage(config, error)
        if damage is None:
            raise
    error_log.write_line(settings.home(), damage.message)
    select = _choose_back_end(config, may_embed=False)
    with closing(HookFiles(config, damage.record)) as intact:
        shared = select(intact, query)
    notes = [] if query.anchored else [private_damage.describe_omission(damage)]
    return structs.replace(shared, notes=[*shared.notes, *notes])


def _choose_back_end(config: Settings, *, may_embed: bool) -> Callable[[HookFiles, HookQuery], HookFacts]:
    """Choose who selects the facts. Import only that back end, since some take longer to import than a read takes."""
    if config.place.kind in {"connection", "server"}:
        from cortex.hooks import recall_from_node

        return recall_from_node.select_with_private
    if not (may_embed and config.place.exists()):
        return HookFiles.select_facts
    if config.embedder_kind == "http":
        from cortex.settings.embedder_consent import lacks_hook_consent

        if lacks_hook_consent(config):
            return _match_words
        from cortex.hooks import recall_by_endpoint

        return partial(_match_meaning, recall_by_endpoint.select_facts)
    if config.embedder_kind == "local" and invocation.CURRENT.get().is_forwarded:
        from cortex.hooks import recall_by_meaning
        from cortex.memory.embed import choose

        if not choose.explain_unavailable(config):
            return partial(_match_meaning, recall_by_meaning.select_facts)
    from cortex.server import node_file

    # If the resident process is off, as in CI and in containers, only a running server has the model loaded.
    if local := node_file.find_node(config.db):
        from cortex.hooks import recall_from_node

        return partial(_match_meaning, partial(recall_from_node.ask_local_server, local))
    return _match_words


def _match_meaning(
    select: Callable[[HookFiles, HookQuery], HookFacts | None], files: HookFiles, query: HookQuery
) -> HookFacts:
    """Match a prompt with `select`. Use full-text search if that fails or returns None."""
    try:
        if selected := select(files, query):
            activity.note_matching(files.settings, is_semantic=True)
            return selected
    except CortexError as error:
        if error.reason == "other_mount":
            raise
        error_log.write_line(settings.home(), f"a prompt was matched with full-text search only: {error.message}")
    return _match_words(files, query)


def _match_words(files: HookFiles, query: HookQuery) -> HookFacts:
    activity.note_matching(files.settings, is_semantic=False)
    return files.select_facts(query)


def _compute_checksum(fact: Fact, passage: str | None = None) -> int:
    """Return a checksum that changes whenever a fact is worth showing again."""
    doubts = fact.verdict in {"disputed", "contested"}, fact.objection and fact.objection.reason
    outdated = [anchor.address for anchor in fact.anchors if anchor.is_outdated]
    return zlib.crc32(msgspec.json.encode((fact.id, fact.revision, doubts, passage, *outdated, *fact.caveats)))
