"""Gemini CLI. It writes a message again whenever it changes, and later lines can patch or remove it.

To compress a conversation, it writes a summary, copies the latest messages under new ids, and removes all earlier ids.
To shorten the output of tools, it does the same without a summary. Neither takes anything back.
`/chat resume` copies a saved chat in the same way. Its turns belong to the session that had them first.
"""

import os
from collections.abc import Iterator, Mapping
from itertools import dropwhile, pairwise, takewhile
from pathlib import Path

from msgspec import structs

from cortex.base.ids import compute_sha256
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.documents.formats.json_fields import Line, get_object, get_text, join_text, list_objects, list_texts
from cortex.sessions.transcripts.clients.adapter import (
    Adapter,
    ListFolder,
    TranscriptGroup,
    decode_object,
    make_call,
    remove_options,
)
from cortex.sessions.transcripts.model import (
    AgentAnswer,
    Branch,
    ClientNotice,
    ParsedSession,
    Prompt,
    ToolResult,
    TurnStep,
)

_KINDS = ("user", "assistant", "gemini", "model", "info", "error", "warning")
_OWN_FIELDS = frozenset({"$set", "$patch", "$rewindTo", "projectHash", "sessionId"})
_QUESTION_TOOL = "ask_user"
# Gemini CLI calls every command a success, and names the exit code after the output.
_FAILURE = compile_lazily(r"(?m)^Exit Code: -?[1-9]\d*\n(?:Signal|Background PIDs|Process Group PGID): ")
_OUTPUT = compile_lazily(r"(?ms)^Output: (.*?)\n(?:Exit Code|Signal|Background PIDs|Process Group PGID): ")
# It records every notice that it shows, including those of its own commands. Only the text tells them apart.
_ERROR = "[API Error"
_INTERRUPTIONS = ("Request cancelled.", "User cancelled the request.")
# It answers its own summary with this. The summary is a model's text, and need not begin with <state_snapshot>.
_AFTER_SUMMARY = "Got it. Thanks for the additional context!"


class _Message(Branch):
    step: Prompt | AgentAnswer | None = None
    # A hash of the text that the model got, which a copy has too.
    digest: int = 0
    # A recorded answer names its model, and is no list of parts.
    may_be_copy: bool = False
    is_copy: bool = False
    # The position of a copied prompt's original.
    original: int | None = None


class Gemini(Adapter):
    def __init__(self, session: ParsedSession) -> None:
        super().__init__(session)
        self._messages: list[_Message] = []
        self._positions: dict[str, int] = {}
        self._started_calls: set[str] = set()
        self._finished_calls: set[str] = set()

    @staticmethod
    def recognizes(line: Line) -> bool:
        return line.get("type", line.get("role")) in _KINDS or not _OWN_FIELDS.isdisjoint(line)

    def read_line(self, line: Line) -> Iterator[TurnStep]:
        self.session.id = self.session.id or get_text(line, "sessionId")
        self.session.title = get_text(line, "summary") or self.session.title
        self.session.is_subagent |= line.get("kind") == "subagent"
        if "$rewindTo" in line:
            self._rewind(get_text(line, "$rewindTo"))
            yield ClientNotice(kind="completion")
        self._apply_patch(get_object(line, "$patch"))
        changes = get_object(line, "$set")
        for message in (line, *list_objects(changes.get("messages"))):
            if message.get("type", message.get("role")) in _KINDS:
                self.session.time = get_text(message, "timestamp") or self.session.time
                yield from self._read_message(message)
        if "messages" in changes or "sessionId" in changes:
            self.finish()

    def finish(self) -> None:
        """The file may end before the line that removes the old ids."""
        self._merge_copies(set())

    def _rewind(self, message_id: str) -> None:
        self.session.has_gap |= message_id not in self._positions
        position = self._positions.get(message_id, len(self._messages))
        originals = [message.original for message in self._messages[position:] if message.original is not None]
        for message in self._messages[min([position, *originals]) :]:
            message.is_undone = True

    def _merge_copies(self, removed: set[int]) -> bool:
        """Drop the latest messages if they are copies of earlier ones, and return whether they are."""
        positions = reversed(range(len(self._messages)))
        latest = list(takewhile(lambda one: self._messages[one].may_be_copy and one not in removed, positions))[::-1]
        summary = next((one for one, reply in pairwise(latest) if self._is_after_summary(reply)), None)
        if summary is None and not (removed and latest):
            return False
        start = latest[0] if summary is None else summary
        copies = self._messages[start:]
        prompts = [message for message in copies[summary is not None :] if isinstance(message.step, Prompt)]
        originals = self._match_prompts(prompts, start)
        if summary is None and not (prompts and len(originals) == len(prompts)):
            # A saved chat replaces the whole history.
            surviving = (one for one in reversed(range(start)) if not self._messages[one].is_undone)
            if len(copies) == 1 or next(surviving, None) not in removed:
                return False
        elif summary is None:
            # A checkpoint restores only the start of the conversation.
            later = self._messages[originals[0] + 1 : start]
            for message in dropwhile(lambda one: not isinstance(one.step, Prompt), later):
                message.is_undone = True
        unmatched = (message.step for message in prompts[: len(prompts) - len(originals)])
        self.session.ancestors_prompts += [structs.replace(step) for step in unmatched if isinstance(step, Prompt)]
        for message, position in zip(reversed(prompts), originals, strict=False):
            message.original = position
            original = self._messages[position].step
            if isinstance(original, Prompt) and isinstance(message.step, Prompt):
                original.copy_keys += (message.step.key,)
        for message in copies:
            if message.step is not None:
                message.step.text = ""
            message.step = None
            message.may_be_copy = False
            message.is_copy = True
        return True

    def _is_after_summary(self, position: int) -> bool:
        step = self._messages[position].step
        return isinstance(step, AgentAnswer) and step.text == _AFTER_SUMMARY

    def _match_prompts(self, copies: list[_Message], end: int) -> list[int]:
        """Return the positions of the originals, the latest first. Only their order tells equal prompts apart."""
        originals: list[int] = []
        for position in reversed(range(end)):
            message = self._messages[position]
            is_open = len(originals) < len(copies) and isinstance(message.step, Prompt) and not message.is_undone
            if is_open and message.digest == copies[-1 - len(originals)].digest:
                originals.append(position)
        return originals

    def _apply_patch(self, patch: Line) -> None:
        removed = {self._positions[one] for one in list_texts(patch.get("removeIds")) if one in self._positions}
        if "removeIds" in patch and not self._merge_copies(removed):
            for one in removed:
                self._messages[one].is_undone = True
        for update in (patch, *list_objects(patch.get("updates"))):
            position = self._positions.get(get_text(update, "id"))
            if position is not None and "content" in update and (step := self._messages[position].step):
                step.text = join_text(update["content"])

    def _read_message(self, line: Line) -> list[TurnStep]:
        kind = line.get("type", line.get("role"))
        if kind in ("info", "error", "warning"):
            return _read_notice(get_text(line, "content", "message"))
        message_id = get_text(line, "id")
        message = self._find_message(message_id)
        if message.is_copy:
            return []
        message.may_be_copy = kind == "user" or ("model" not in line and isinstance(line.get("content"), list))
        # Gemini CLI sets `displayContent` if it expanded file contents into the prompt.
        content = next(filter(None, map(line.get, ("displayContent", "content", "text", "message"))), None)
        calls = list_objects(line.get("toolCalls"))
        steps: list[TurnStep] = []
        if message.step is not None:
            message.step.text = join_text(content)
        elif kind != "user":
            message.step = AgentAnswer(text=join_text(content), kind="remark" if calls or not content else "unknown")
            steps.append(message.step)
        elif not any("functionResponse" in part for part in list_objects(content)):
            message.step = self.make_prompt(content, self.make_key(message_id))
            message.digest = hash(join_text(line.get("content")))
            steps.append(message.step)
        for call in calls:
            steps += self._read_call(call)
        for step in steps:
            step.branch = message
            step.time = self.session.time
        return steps

    def _find_message(self, message_id: str) -> _Message:
        """Return the message with this id, which is new unless the line repeats one."""
        if message_id not in self._positions:
            if message_id:
                self._positions[message_id] = len(self._messages)
            self._messages.append(_Message())
        return self._messages[self._positions.get(message_id, -1)]

    def _read_call(self, line: Line) -> Iterator[TurnStep]:
        call = make_call(get_text(line, "id"), get_text(line, "name"), line.get("args"))
        if not (call.id and call.id in self._started_calls):
            self._started_calls.add(call.id)
            yield call
        has_failed = line.get("status") in ("error", "cancelled")
        if (call.id and call.id in self._finished_calls) or not (has_failed or line.get("result") is not None):
            return
        self._finished_calls.add(call.id)
        texts = list_texts(line.get("result"))
        has_failed = has_failed or any("Exit Code: " in text and _FAILURE().search(text) for text in texts)
        yield ToolResult(call=call.id, output=texts, has_failed=has_failed)
        if call.tool == _QUESTION_TOOL and texts:
            questions = list_objects(call.arguments.get("questions"))
            by_number = get_object(decode_object(texts[0]), "answers")
            answers = {
                get_text(question, "question"): get_text(by_number, str(number))
                for number, question in enumerate(questions)
            }
            open_questions = [get_text(one, "question") for one in questions if one.get("type") != "yesno"]
            own_words = [remove_options(answers[question], questions) for question in open_questions]
            yield from self.make_reply(self.make_key(call.id), answers, own_words)

    @staticmethod
    def read_command_output(result: ToolResult) -> str | None:
        output = _OUTPUT().search(join_text(result.output))
        return output[1] if output else None

    @staticmethod
    def list_transcripts(client_folders: Mapping[str, Path], list_folder: ListFolder) -> Iterator[TranscriptGroup]:
        gemini = client_folders["gemini"]
        # In the sandbox of macOS, Gemini CLI writes to the second folder.
        for root in (gemini / "tmp", gemini.parent / ".cache/.gemini/tmp"):
            for place in list_folder(root, "*"):
                paths = list_folder(place / "chats", "session-*")
                paths = [path for path in paths if path.suffix in (".json", ".jsonl")]
                yield TranscriptGroup(paths, place.name)

    @staticmethod
    def locate_folder_marker(path: Path) -> Path | None:
        return path.parent.parent / ".project_root" if path.parent.name == "chats" else None

    @staticmethod
    def name_folder(folder: Path) -> str:
        """Older versions record only this hash of the project's folder."""
        return compute_sha256(os.fsencode(folder)).hex()


def _read_notice(text: str) -> list[TurnStep]:
    if text.startswith(_ERROR):
        return [ClientNotice(kind="error", text=text)]
    return [ClientNotice(kind="interruption")] if text in _INTERRUPTIONS else []
