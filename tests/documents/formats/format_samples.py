"""One small sample of each format of records, with the texts that it holds."""

import json
from typing import Any

NOON = "2026-01-02T12:00:00Z"
NOON_SECONDS = 1767355200.0
FIRST = "Jörg prüft die Größe"
SECOND = "Backups run at 02:00, daily"
NOTES = [FIRST, SECOND]
TALK = [f"user: {FIRST}", f"assistant: {SECOND}"]


def as_lines(*values: Any) -> str:
    return "".join(json.dumps(value, ensure_ascii=False) + "\n" for value in values)


def as_document(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, indent=2) + "\n"


def chatgpt_node(parent: str | None, role: str, *parts: Any, **message: Any) -> dict[str, Any]:
    content = {"content_type": "text", "parts": parts}
    return {"parent": parent, "message": {"author": {"role": role}, "content": content, **message}}


def claude_code_line(uuid: str, parent: str | None, role: str, content: Any, **more: Any) -> dict[str, Any]:
    line = {"parentUuid": parent, "uuid": uuid, "sessionId": "s1", "type": role, "timestamp": NOON}
    return {**line, "message": {"role": role, "content": content}, **more}


def codex_lines(role: str, text: str) -> list[dict[str, Any]]:
    raw = {"type": "message", "role": role, "content": [{"type": "input_text", "text": text}]}
    shown = {"type": "user_message" if role == "user" else "agent_message", "message": text}
    return [
        {"timestamp": NOON, "type": "response_item", "payload": raw},
        {"timestamp": NOON, "type": "event_msg", "payload": shown},
    ]


def memories(text_key: str, **fields: Any) -> list[dict[str, Any]]:
    return [{text_key: note, "created_at": NOON, **fields} for note in NOTES]


MAPPING = {"a": chatgpt_node(None, "user", FIRST), "b": chatgpt_node("a", "assistant", SECOND)}
CLAUDE = [{"sender": "human", "text": FIRST}, {"sender": "assistant", "content": [{"type": "text", "text": SECOND}]}]
GEMINI = [{"id": "a", "type": "user", "content": [{"text": FIRST}]}, {"id": "b", "type": "gemini", "content": SECOND}]
SHAREGPT = [{"from": "human", "value": FIRST}, {"from": "gpt", "value": SECOND}]
SLACK = [
    {"type": "message", "ts": f"{NOON_SECONDS:.6f}", "user": user, "user_profile": {"real_name": name}, "text": text}
    for user, name, text in (("U01", "user", FIRST), ("U02", "assistant", SECOND))
]

# By format: suffix, text, contents. Each first fact is dated NOON.
SAMPLES = {
    "csv": (".csv", f'date,note,tags\n{NOON},{FIRST},a\n2026-01-15,"{SECOND}",b\n', NOTES),
    "jsonl": (".jsonl", as_lines(*memories("content", tags=["a"])), NOTES),
    "yaml": (".yaml", f"notes:\n  - text: {FIRST}\n    date: {NOON}\n    tags: [a]\n  - {SECOND}\n", NOTES),
    "mem0": (".json", as_document({"results": memories("memory", user_id="ann")}), [f"ann: {note}" for note in NOTES]),
    "openmemory": (".json", as_document({"memories": memories("content", state="active")}), NOTES),
    "mcp-memory-service": (".json", as_document({"memories": memories("content", memory_type="note")}), NOTES),
    "claude-mem": (".json", as_document({"observations": memories("narrative"), "summaries": []}), NOTES),
    "mcp-memory": (
        ".jsonl",
        as_lines(
            {"name": "Bo", "observations": [{"text": FIRST, "timestamp": NOON}]},
            {"from": "Bo", "to": "Ada", "relationType": "knows"},
        ),
        [f"Bo: {FIRST}", "Bo knows Ada"],
    ),
    "chatgpt": (".json", as_document([{"title": "Trip", "create_time": NOON_SECONDS, "mapping": MAPPING}]), TALK),
    "claude": (".json", as_document([{"uuid": "c1", "created_at": NOON, "chat_messages": CLAUDE}]), TALK),
    "claude-code": (
        ".jsonl",
        as_lines(claude_code_line("a", None, "user", FIRST), claude_code_line("b", "a", "assistant", SECOND)),
        TALK,
    ),
    "slack": (".json", as_document(SLACK), TALK),
    "codex": (".jsonl", as_lines(*codex_lines("user", FIRST), *codex_lines("assistant", SECOND)), TALK),
    "gemini-cli": (".json", as_document({"sessionId": "s1", "startTime": NOON, "messages": GEMINI}), TALK),
    "sharegpt": (".json", as_document([{"id": "1", "timestamp": NOON, "conversations": SHAREGPT}]), TALK),
}
