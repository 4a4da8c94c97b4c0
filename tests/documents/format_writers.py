"""For each import format, a function that writes a list of notes as a file of that format."""

import csv
import io
import json
import uuid
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import apsw
import openpyxl
import yaml

from cortex.documents.formats.notes import exported
from cortex.ledger.fact_fields import FACT_FIELDS


class Note(NamedTuple):
    """An entry of a file. Each format writes the fields that it has."""

    id: int
    title: str
    text: str
    tag: str
    day: str | None
    status: str
    person: str
    kind: str

    @property
    def time(self) -> str | None:
        return self.day and f"{self.day}T12:00:00Z"


Writer = Callable[[Path, list[Note]], None]


def as_text(render: Callable[[list[Note]], str]) -> Writer:
    def write(path: Path, notes: list[Note]) -> None:
        path.write_text(render(notes), encoding="utf-8")

    return write


def as_json(build: Callable[[list[Note]], Any]) -> Writer:
    return as_text(lambda notes: json.dumps(build(notes), indent=1))


def as_lines(build: Callable[[list[Note]], list[Any]]) -> Writer:
    return as_text(lambda notes: "".join(f"{json.dumps(value)}\n" for value in build(notes)))


def as_sections(section: str, start: str = "", end: str = "") -> Writer:
    return as_text(lambda notes: start + "".join(section.format(**note._asdict()) for note in notes) + end)


COLUMNS = ("id", "title", "text", "tags", "date", "status", "user_id", "type")


def list_records(notes: list[Note], columns: tuple[str, ...] = COLUMNS) -> list[dict[str, Any]]:
    rows = (dict(zip(COLUMNS, note, strict=True)) | {"key": note.title} for note in notes)
    return [{name: row[name] for name in columns} for row in rows]


def as_table(columns: tuple[str, ...], separator: str = ",") -> Writer:
    def render(notes: list[Note]) -> str:
        text = io.StringIO()
        rows = [columns, *(record.values() for record in list_records(notes, columns))]
        csv.writer(text, delimiter=separator, lineterminator="\n").writerows(rows)
        return text.getvalue()

    return as_text(render)


def write_workbook(path: Path, notes: list[Note]) -> None:
    book = openpyxl.Workbook()
    for row in (COLUMNS, *notes):
        book.active.append(tuple(row))
    book.save(path)


def list_memories(notes: list[Note], text_key: str) -> list[dict[str, Any]]:
    return [
        {"id": f"m{n.id}", text_key: n.text, "tags": [n.tag], "created_at": n.time, "user_id": n.person, "type": n.kind}
        | ({"state": "deleted"} if n.status == "deleted" else {})
        for n in notes
    ]


def list_messages(notes: list[Note]) -> list[dict[str, Any]]:
    return [
        {"id": f"m{at}", "parent": f"m{at - 1}" if at else None, "role": ("user", "assistant")[n.id % 2], "note": n}
        for at, n in enumerate(notes)
    ]


def build_chatgpt(notes: list[Note]) -> list[Any]:
    mapping = {
        m["id"]: {
            "parent": m["parent"],
            "message": {"author": {"role": m["role"]}, "content": {"parts": [m["note"].text]}},
        }
        for m in list_messages(notes)
    }
    return [{"id": "c1", "title": notes[0].title if notes else "", "create_time": 1.7e9, "mapping": mapping}]


def build_claude(notes: list[Note]) -> list[Any]:
    messages = [
        {"sender": m["role"], "text": m["note"].text, "created_at": m["note"].time} for m in list_messages(notes)
    ]
    return [{"uuid": "c1", "chat_messages": messages}, {"conversations_memory": " ".join(n.title for n in notes)}]


def build_claude_code(notes: list[Note]) -> list[Any]:
    return [
        {"parentUuid": m["parent"], "uuid": m["id"], "sessionId": "s1", "type": m["role"], "timestamp": m["note"].time}
        | {"message": {"role": m["role"], "content": m["note"].text}}
        for m in list_messages(notes)
    ]


def build_slack(notes: list[Note]) -> Any:
    return [{"type": "message", "user": n.person, "text": n.text, "ts": f"170419680{n.id}.000100"} for n in notes]


def build_codex(notes: list[Note]) -> list[Any]:
    kinds = ("user_message", "agent_message")
    return [
        {"timestamp": n.time, "type": "event_msg", "payload": {"type": kinds[n.id % 2], "message": n.text}}
        for n in notes
    ]


def build_gemini(notes: list[Note]) -> dict[str, Any]:
    messages = [{"id": f"m{n.id}", "type": ("user", "gemini")[n.id % 2], "content": n.text} for n in notes]
    return {"sessionId": "s1", "startTime": "2024-01-01T00:00:00Z", "messages": messages}


def list_exported(notes: list[Note]) -> list[dict[str, Any]]:
    """Return the facts of a Cortex export. It has each id once, and never two facts that say the same."""
    distinct = {note.text: note for note in {note.id: note for note in notes}.values()}.values()
    return [
        {"id": str(uuid.uuid5(uuid.NAMESPACE_OID, str(n.id))), "content": n.text, "type": n.kind, "tags": [n.tag]}
        | {"valid_from": n.time or "2024-06-01T00:00:00Z", "recorded_at": "2024-07-01T00:00:00Z", "actor": "ann"}
        for n in distinct
    ]


def write_database(path: Path, tables: dict[str, tuple[str, list[dict[str, Any]]]]) -> None:
    path.unlink(missing_ok=True)
    connection = apsw.Connection(str(path))
    connection.execute("PRAGMA synchronous = OFF")
    for table, (columns, rows) in tables.items():
        connection.execute(f"CREATE TABLE {table} ({columns})")
        for row in rows:
            values = [json.dumps(value) if isinstance(value, list) else value for value in row.values()]
            connection.execute(f"INSERT INTO {table} ({', '.join(row)}) VALUES ({', '.join('?' * len(row))})", values)
    connection.close()


def write_cortex(path: Path, notes: list[Note]) -> None:
    columns = (
        "id, fact_id, project_id, rev, number, content, type, tags, key, source, meta, confidence, valid_from,"
        " valid_until, thread, seq, actor, recorded_at, retired_at"
    )
    rows = [fact | {"fact_id": fact["id"], "project_id": 1, "rev": "r", "number": 1} for fact in list_exported(notes)]
    write_database(path, {"revision": (columns, rows), "project": ("id, name", [{"id": 1, "name": "old"}])})


def write_cortex4(path: Path, notes: list[Note]) -> None:
    rows = [
        {"id": n.id, "project": "old", "content": n.text, "fact_type": n.kind, "tags": [n.tag]}
        | {"valid_from": n.time or "2024-06-01T00:00:00Z"}
        for n in {note.id: note for note in notes}.values()
    ]
    write_database(path, {"facts": ("id INTEGER PRIMARY KEY, project, content, fact_type, tags, valid_from", rows)})


def render_export(notes: list[Note]) -> str:
    """Render a page of exported Markdown. Notes with an odd id are items that the user added, so they have no id.

    Their texts differ from the exported ones. An item that only lost its id keeps its tags, unlike in a first import.
    """
    distinct = {note.text: note for note in notes}.values()
    empty = dict.fromkeys(FACT_FIELDS) | {"confidence": "stated"}
    facts = [SimpleNamespace(**empty | fact) for fact in list_exported([n for n in distinct if not n.id % 2])]
    added = "".join(f"\n## {note.kind}\n\n- {note.text} too\n" for note in distinct if note.id % 2)
    return (
        exported.format_file(exported.ExportHeader("old", "01a2f6b6-6af2-7b0a-bbdc-49e3097bc2e3"), "old", facts) + added
    )


def render_decision_record(notes: list[Note]) -> str:
    """Render an architecture decision record, which takes its date and status from the first note."""
    if not notes:
        return ""
    first, *others = notes
    status = "Superseded" if first.status == "deleted" else "Accepted"
    start = f"# 1. {first.title}\n\nDate: {first.day}\n\n## Status\n\n{status}\n\n## Decision\n\n{first.text}\n\n"
    return start + "".join(f"## {note.title}\n\n{note.text}\n\n" for note in others)


MARKDOWN = as_sections("## {title}\n\n{text} #{tag}\n\n", "# Notes\n\n")
WITHOUT_ID = COLUMNS[1:]

# By the name of the format, followed by a variant after a space: the file's name and its writer.
WRITERS: dict[str, tuple[str, Writer]] = {
    "jsonl": ("n.jsonl", as_lines(list_records)),
    "jsonl without ids": ("n.jsonl", as_lines(lambda notes: list_records(notes, WITHOUT_ID))),
    "jsonl exported": ("n.jsonl", as_lines(list_exported)),
    "json": ("n.json", as_json(lambda notes: {"notes": list_records(notes)})),
    "yaml": ("n.yaml", as_text(lambda notes: yaml.safe_dump(list_records(notes)))),
    "csv": ("n.csv", as_table(COLUMNS)),
    "csv without ids": ("n.csv", as_table(WITHOUT_ID)),
    "csv with keys": ("n.csv", as_table(("key", "text", "date", "tags"))),
    "tsv": ("n.tsv", as_table(("text", "tags"), "\t")),
    "xlsx": ("n.xlsx", write_workbook),
    "markdown": ("n.md", MARKDOWN),
    "obsidian": ("n.md", MARKDOWN),
    "decisions": ("n.md", as_sections("## {title} {kind}\n\n{text}\n\n")),
    "markdown record": ("0001-n.md", as_text(render_decision_record)),
    "org": ("n.org", as_sections("* {title} :{tag}:\n\n{text}\n\n")),
    "rst": ("n.rst", as_sections("{title}\n==========\n\n{text}\n\n")),
    "asciidoc": ("n.adoc", as_sections("== {title}\n\n{text}\n\n", "= Notes\n\n")),
    "html": ("n.html", as_sections("<h2>{title}</h2><p>{text}</p>", "<html><body>", "</body></html>")),
    "html-full": ("n.html", as_sections("<h2>{title}</h2><p>{text}</p>", "<html><body>", "</body></html>")),
    "logseq": ("2024_01_02.md", as_sections("- {title} #{tag}\n\t- {text}\n")),
    "notion": ("Notes 0123456789abcdef0123456789abcdef.md", MARKDOWN),
    "text": ("n.txt", as_sections("{text}\n\n")),
    "dialogue": ("n.txt", as_sections("{person}: {text}\n")),
    "sharegpt": (
        "n.json",
        as_json(lambda notes: [{"conversations": [{"from": n.person, "value": n.text} for n in notes]}]),
    ),
    "chatgpt": ("n.json", as_json(build_chatgpt)),
    "claude": ("n.json", as_json(build_claude)),
    "slack": ("2024-01-02.json", as_json(build_slack)),
    "claude-code": ("n.jsonl", as_lines(build_claude_code)),
    "codex": ("n.jsonl", as_lines(build_codex)),
    "gemini-cli": ("n.json", as_json(build_gemini)),
    "mcp-memory": (
        "n.jsonl",
        as_lines(lambda notes: [{"name": n.title, "entityType": n.tag, "observations": [n.text]} for n in notes]),
    ),
    "mem0": ("n.json", as_json(lambda notes: {"results": list_memories(notes, "memory")})),
    "openmemory": ("n.json", as_json(lambda notes: {"memories": list_memories(notes, "content")})),
    "mcp-memory-service": ("n.json", as_json(lambda notes: {"memories": list_memories(notes, "content")})),
    "claude-mem": ("n.json", as_json(lambda notes: {"observations": list_memories(notes, "narrative")})),
    "cortex-markdown": ("n.md", as_text(render_export)),
    "cortex": ("n.db", write_cortex),
    "cortex4": ("n.db", write_cortex4),
}
