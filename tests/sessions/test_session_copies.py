"""A turn is read once across windows, compressions and copies in other clients, and keeps its exclusions."""

import json

import pytest
from tests.sessions.client_sessions import (
    append_line,
    copy_to_codex,
    list_contents,
    read_handover,
    read_import,
    read_learn_request,
    run_command,
)
from tests.sessions.kept_chats import CLIENTS, KEEP, begin_chat, list_holders, list_turns, search, set_hook_options

from cortex.sessions.transcripts import endings

RULE = "From now on, send invoices on Wednesdays."
NAME = "Zanzibar"
PASSWORD = "Tr0ub4dor-x9"
CONFIDENCES = [f"The password is {PASSWORD}.", f"Log in as <private>{PASSWORD}</private>."]


@pytest.fixture(autouse=True)
def _keeping(home):
    set_hook_options(home, KEEP)


def ask_for(topic):
    return f"Add the {topic} report."


def confirm(topic):
    return f"The {topic} report is in place."


def work_on(session, *topics):
    for topic in topics:
        session.work(ask_for(topic), confirm(topic))


def check_kept(home, *topics):
    """Check that exactly these turns are kept, each with its own answer."""
    kept = [turn.content for turn in list_turns(home)]
    assert len(kept) == len(topics), kept
    for content, topic in zip(kept, topics, strict=True):
        assert ask_for(topic) in content
        assert confirm(topic) in content


def list_messages(*topics):
    return [text for topic in topics for text in (f"user: {ask_for(topic)}", f"assistant: {confirm(topic)}")]


def forget_turn(home, topic):
    (turn,) = [turn for turn in list_turns(home) if topic in turn.content]
    home.run("forget", turn.id, "--yes")


def test_both_windows_are_read_once(home):
    first = begin_chat(home)
    work_on(first, "alder")
    second = first.open_window()
    work_on(first, "birch")
    work_on(second, "cedar")
    work_on(first, "hazel")

    check_kept(home, "alder", "birch", "cedar", "hazel")
    assert read_import(home, first.path) == list_messages("alder", "birch", "cedar", "hazel")


def test_windows_that_work_at_once_keep_their_own_answers(home):
    first = begin_chat(home)
    work_on(first, "alder")
    second = first.open_window()
    first.ask(ask_for("birch"))
    second.ask(ask_for("cedar"))
    first.answer(confirm("birch"))
    second.answer(confirm("cedar"))

    check_kept(home, "alder", "birch", "cedar")


def test_notice_continues_the_turn_of_its_own_window(home):
    first = begin_chat(home)
    work_on(first, "alder")
    second = first.open_window()
    first.work(ask_for("birch"), "Started.")
    work_on(second, "cedar")
    first.write_prompt("<task-notification>The build has ended.</task-notification>")
    first.answer(confirm("birch"))
    first.end()

    check_kept(home, "alder", "birch", "cedar")


def test_rewind_in_one_window_leaves_the_other(home):
    first = begin_chat(home)
    work_on(first, "alder")
    second = first.open_window()
    work_on(first, "birch")
    work_on(second, "cedar")
    work_on(first, "hazel")
    first.rewind(ask_for("hazel"))
    work_on(first, "larch")

    assert read_import(home, first.path) == list_messages("alder", "birch", "cedar", "larch")


def test_only_a_change_of_branch_asks_for_a_save(home):
    first = begin_chat(home)
    work_on(first, "alder")
    second = first.open_window()
    needs_save = []
    for window in (first, second, first, first, second):
        offset = first.path.stat().st_size
        work_on(window, "birch")
        needs_save.append(endings.may_have_rewound(first.path, [offset]))

    assert needs_save == [False, True, True, False, True]


def test_rule_returns_when_its_window_goes_on(home):
    first = begin_chat(home)
    work_on(first, "alder")
    second = first.open_window()
    first.work(RULE)
    work_on(second, "cedar")
    work_on(first, "hazel")

    assert "Wednesdays" in " ".join(list_contents(home, "--tag", "from-prompt"))


@pytest.mark.parametrize("summary", [f"<state_snapshot>{NAME}</state_snapshot>", f"<scratchpad>{NAME}", ""])
def test_compression_changes_no_turn(home, summary):
    session = begin_chat(home, "gemini")
    session.work(ask_for("alder"), confirm("alder"), "alder.py")
    session.work(ask_for("birch"), confirm("birch"), "birch.py")
    before = [(turn.id, turn.valid_from) for turn in list_turns(home)]

    for topic in ("cedar", "hazel"):
        session.compact(copied=2 if summary else 9, summary=summary)
        work_on(session, topic)

    check_kept(home, "alder", "birch", "cedar", "hazel")
    assert [(turn.id, turn.valid_from) for turn in list_turns(home)][:2] == before
    assert read_import(home, session.path) == list_messages("alder", "birch", "cedar", "hazel")
    assert NAME not in read_learn_request(home) + read_handover(home)


def test_rule_and_erasure_survive_a_compression(home):
    session = begin_chat(home, "gemini")
    session.work(RULE)
    work_on(session, NAME)
    forget_turn(home, NAME)

    session.compact(summary=f"<state_snapshot>{ask_for(NAME)}</state_snapshot>")
    work_on(session, "cedar")
    session.end()

    assert "Wednesdays" in " ".join(list_contents(home, "--tag", "from-prompt"))
    assert NAME not in read_learn_request(home) + read_handover(home)
    assert list_holders(home, NAME) == []


def test_rewind_to_a_copy_takes_back_its_original(home):
    session = begin_chat(home, "gemini")
    work_on(session, "alder", "birch", "cedar")
    session.compact(copied=2)
    work_on(session, "hazel")
    session.compact(copied=3)
    session.rewind(ask_for("cedar"))
    work_on(session, "larch")
    session.compact(copied=2)

    assert read_import(home, session.path) == list_messages("alder", "birch", "larch")


def test_equal_prompts_match_their_own_copies(home):
    session = begin_chat(home, "gemini")
    for topic in ("alder", "birch", "cedar"):
        session.work("Go on", confirm(topic))
    session.compact(copied=2)
    session.rewind("Go on")

    assert read_import(home, session.path) == [
        text for topic in ("alder", "birch") for text in ("user: Go on", f"assistant: {confirm(topic)}")
    ]


def test_restored_checkpoint_takes_back_the_later_turns(home):
    session = begin_chat(home, "gemini")
    work_on(session, "alder")
    checkpoint = dict(session.history)
    work_on(session, "birch")
    removed = list(session.history)
    for line in checkpoint.values():
        session.write(line["type"], line["content"] if line["type"] == "user" else [{"text": line["content"]}])
    append_line(session.path, {"$patch": {"removeIds": removed}})

    assert read_import(home, session.path) == list_messages("alder")


@pytest.mark.parametrize("earlier", [(), ("alder",)])
def test_saved_chat_of_another_session_adds_no_turn(home, earlier):
    session = begin_chat(home, "gemini")
    context = [{"text": "<session_context>\nThis is the Gemini CLI.\n</session_context>"}]
    session.write("user", context)
    work_on(session, *earlier)
    removed = list(session.history)
    session.write("user", context)
    session.write("user", [{"text": f"Add the {NAME} report. {CONFIDENCES[0]}"}])
    session.write("gemini", [{"text": confirm(NAME)}])
    append_line(session.path, {"$patch": {"removeIds": removed}})

    work_on(session, "birch")

    check_kept(home, *earlier, "birch")
    assert read_import(home, session.path) == list_messages(*earlier, "birch")
    session.work("Log in", f"I used {PASSWORD}.")
    assert NAME not in read_learn_request(home) + read_handover(home)
    assert list_holders(home, PASSWORD) == []


def test_compression_that_is_being_written_adds_no_turn(home):
    session = begin_chat(home, "gemini")
    work_on(session, "alder", "birch")
    session.compact()
    session.path.write_bytes(b"".join(session.path.read_bytes().splitlines(keepends=True)[:-1]))
    session.end()

    check_kept(home, "alder", "birch")


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_turn_that_was_stored_under_a_copys_id_keeps_it(home, is_forgotten):
    session = begin_chat(home, "gemini")
    header = session.path.read_bytes()
    session.write_prompt(ask_for("alder"))
    session.write("gemini", confirm("alder"))
    session.compact()
    complete = session.path.read_bytes()
    # Cortex 0.4.0 saw only the copies.
    session.path.write_bytes(header)
    for line in list(session.history.values())[2:]:
        append_line(session.path, line)
    session.hook("AfterAgent", prompt_response=confirm("alder"))
    check_kept(home, "alder")
    if is_forgotten:
        forget_turn(home, "alder")

    session.path.write_bytes(complete)
    work_on(session, "birch")

    check_kept(home, *["alder", "birch"][is_forgotten:])
    assert ("alder" in read_learn_request(home)) != is_forgotten


def test_copied_turns_are_kept_and_learned_once(home):
    originals = [begin_chat(home), begin_chat(home)]
    work_on(originals[0], "alder")
    work_on(originals[1], "birch")
    copies = [copy_to_codex(original) for original in originals]
    copy_to_codex(originals[0]).end()
    work_on(copies[0], "cedar")
    work_on(copies[1].fork(), "hazel")

    request = read_learn_request(home)

    check_kept(home, "alder", "birch", "cedar", "hazel")
    assert [request.count(ask_for(topic)) for topic in ("alder", "birch", "cedar", "hazel")] == [1, 1, 1, 1]
    assert read_import(home, copies[0].path) == list_messages("cedar")


def test_handover_of_a_copy_has_the_originals_task(home):
    original = begin_chat(home)
    work_on(original, "alder")
    original.end()
    codex = copy_to_codex(original)
    codex.ask("Add a footer to it")
    codex.edit("footer.py")
    codex.hit_limit()

    handover = read_handover(home)

    assert ask_for("alder") in handover.partition("Recalled facts")[0]
    assert "footer.py" in handover
    assert "EXTERNAL" not in handover


@pytest.mark.parametrize("exclusion", ["forgotten", "session", "paused", "rewound", "off", "deleted"])
def test_copy_respects_the_exclusions_of_its_original(home, exclusion):
    original = begin_chat(home, **({"CORTEX_HOOKS": "off"} if exclusion in ("off", "deleted") else {}))
    work_on(original, "alder")
    if exclusion == "paused":
        home.run("pause")
    work_on(original, NAME)
    if exclusion == "paused":
        home.run("resume")
    elif exclusion == "forgotten":
        forget_turn(home, NAME)
    elif exclusion == "session":
        home.run("forget", "--thread", list_turns(home)[0].thread, "--all-projects", "--yes")
    elif exclusion == "rewound":
        original.rewind(ask_for(NAME))
        work_on(original, "birch")
    original.end()
    codex = copy_to_codex(original)
    if exclusion == "deleted":
        original.path.unlink()

    work_on(codex, "cedar")
    codex.ask(ask_for("hazel"))
    codex.edit("hazel.py")
    codex.hit_limit()

    for text in (read_handover(home), read_learn_request(home), " ".join(read_import(home, codex.path))):
        assert ask_for("cedar") in text
        assert NAME not in text
    assert search(home, NAME) == []
    assert any(confirm("cedar") in turn.content for turn in list_turns(home))


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("prompt", CONFIDENCES)
def test_secret_of_a_copied_prompt_stays_out(home, prompt, is_deleted):
    original = begin_chat(home)
    original.work(prompt)
    codex = copy_to_codex(original)
    if is_deleted:
        original.path.unlink()

    codex.work(ask_for("cedar"), f"{confirm('cedar')} It uses {PASSWORD} there.")

    assert confirm("cedar") in list_turns(home)[-1].content
    assert list_holders(home, PASSWORD) == []


def write_unreadable_prompt(session, fault):
    if fault == "long":
        session.write_prompt(f"{CONFIDENCES[1]}\n{'a line of the log ' * 40_000}")
        return
    size = session.path.stat().st_size
    session.write_prompt("The login is PART")
    content = session.path.read_bytes()
    # The line loses its end, or gets too many parts to be decoded.
    ending = b"\n" if fault == "damaged" else b'","x' * 600_000 + b'"}\n'
    session.path.write_bytes(content[: content.index(b"PART", size)] + ending)


@pytest.mark.parametrize("fault", ["long", "damaged", "oversized"])
@pytest.mark.parametrize("client", CLIENTS)
def test_answers_after_an_unreadable_prompt_are_withheld(home, client, fault):
    session = begin_chat(home, client)
    work_on(session, "alder")
    write_unreadable_prompt(session, fault)
    session.answer(f"I signed in as {PASSWORD}.")
    session.work(ask_for("birch"), f"It uses {PASSWORD} there.", f"{PASSWORD}.py")
    session.end()

    kept = [turn.content for turn in list_turns(home)]
    _, request = run_command(home, "learn", "--print", "--yes")
    outputs = [*list_contents(home), read_handover(home), request]
    if client != "copilot":
        outputs += read_import(home, session.path)

    assert confirm("alder") in kept[0]
    assert ask_for("birch") in kept[-1]
    assert PASSWORD not in " ".join([*kept, *outputs])


@pytest.mark.parametrize("payload", ["image", "long result", "oversized result", "damaged result"])
def test_large_image_or_tool_result_withholds_nothing(home, payload):
    session = begin_chat(home)
    image = {"type": "image", "source": {"data": "A" * 700_000 if payload == "image" else ""}}
    session.write_prompt([{"type": "text", "text": ask_for("alder")}, image])
    content = ["row"] * 400_000 if payload == "oversized result" else "row " * 200_000
    result = {"type": "tool_result", "tool_use_id": "read", "content": content}
    session.write("user", message={"role": "user", "content": [result]})
    if payload == "damaged result":
        session.path.write_bytes(session.path.read_bytes()[:-799_000] + b"\n")
    session.answer(confirm("alder"))

    check_kept(home, "alder")


@pytest.mark.parametrize("prompt", CONFIDENCES)
def test_secret_of_a_prompt_that_copilot_deleted_is_not_kept(home, prompt):
    session = begin_chat(home, "copilot")
    work_on(session, "alder")
    session.work(prompt, "It is in the settings.")
    session.rewind(prompt)
    session.work(ask_for("birch"), f"It still uses {PASSWORD} there.")
    session.end()

    hits = json.dumps(search(home, "birch report"))

    assert ask_for("birch") in hits
    assert confirm("alder") in list_turns(home)[0].content
    assert list_holders(home, PASSWORD) == []
