"""Excerpts of generated Markdown keep the blocks that govern them, and no text can forge a line of a briefing."""

import itertools
import json
import random
import re
from datetime import UTC, datetime

import pytest
from tests.sampling import examples

import cortex
from cortex.base import token_count
from cortex.base.quoting import escape_tags
from cortex.mcp.output.text import format_hits

MARK = re.compile(r"zq\d+x")
WORDS = ("cache", "deploys", "the", "build", "with", "server", "naïve", "`a|b`", '"quoted"', "C:\\new", "every")
LINE = re.compile(r'- \[[0-9a-f]{8}[^\]"]*\] ("(?:[^"\\]|\\.)*")')


class Document:
    """Generated Markdown. Each block ends with a unique mark, and `needs` has the marks of its governing blocks."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.needs = {}
        self.commands = {}
        self._numbers = itertools.count()
        self.text = "\n".join(self._write_section(3, []) + self._write_section(3, []))

    def _write_text(self, parents, sentences=1):
        mark = f"zq{next(self._numbers)}x"
        self.needs[mark] = parents
        written = (" ".join(self.random.choices(WORDS, k=self.random.randint(1, 9))) for _ in range(sentences))
        return f"We {'. We '.join(written)} {mark}", [*parents, mark]

    def _write_section(self, level, parents):
        title, parents = self._write_text(parents)
        lines = [f"**{title}**" if level == 5 else f"{'#' * level} {title}", ""]
        for _ in range(self.random.randint(1, 2)):
            text, introduced = self._write_text(parents, self.random.choice([1, 1, 2, 9]))
            write = self.random.choice([self._write_list, self._write_table, self._write_code, self._write_quote, None])
            if write is None:
                lines += [f"{text}.", ""]
            else:
                lines += [text + self.random.choice(":."), *[""] * self.random.randint(0, 1), *write(introduced), ""]
        for _ in range(self.random.randint(0, 2) if level < 5 else 0):
            lines += self._write_section(level + 1, parents)
        return lines

    def _write_list(self, parents, depth=0):
        bullet = self.random.choice(["- ", "* ", "1. "])
        lines = []
        for _ in range(self.random.randint(1, 3)):
            text, inner = self._write_text(parents, self.random.choice([1, 2, 8]))
            first, *rest = f"{text}.".replace(" with ", "\nwith ", 1).split("\n")
            if depth < 2 and self.random.random() < 0.3:
                rest += self._write_list(inner, depth + 1) if self.random.random() < 0.7 else self._write_code(inner)
            lines += [bullet + first, *(" " * len(bullet) + line for line in rest), *[""] * self.random.randint(0, 1)]
        return lines

    def _write_table(self, parents):
        header, parents = self._write_text(parents)
        rows = [f"{header} | Why", "--- | :-:", *(f"{self._write_text(parents)[0]} | slow" for _ in range(4))]
        return rows if self.random.random() < 0.3 else [f"| {row} |" for row in rows]

    def _write_code(self, parents):
        lines = []
        for _ in range(self.random.choice([1, 2, 7])):
            comment, commented = self._write_text(parents)
            command, (*_, mark) = self._write_text(commented)
            self.commands[mark] = f"{command}  # why"
            lines += [f"# {comment}", self.commands[mark]]
        fence = self.random.choice(["```", "~~~~"])
        return [f"{fence}sh", *lines, fence]

    def _write_quote(self, parents):
        text, parents = self._write_text(parents)
        return [f"> {text}:", *(f"> - {self._write_text(parents)[0]}." for _ in range(3))]

    def check(self, excerpt):
        quoted = set(MARK.findall(excerpt))
        lines = [line.strip() for line in excerpt.split("\n")]
        for mark in quoted:
            assert quoted >= set(self.needs[mark]), (mark, excerpt)
            assert mark not in self.commands or self.commands[mark] in lines, (mark, excerpt)


@pytest.fixture
def memory(tmp_path):
    with cortex.open(home=tmp_path, project="shop", embedder_kind="none") as opened:
        yield opened


def read_quotations(text):
    return [json.loads(line[1]) for line in map(LINE.fullmatch, text.splitlines()) if line]


def test_excerpts_have_the_headings_and_introduction_of_each_block(memory):
    answered = []
    for seed in range(examples(25, 1_500)):
        document = Document(seed)
        project = f"p{seed}"
        memory.store(document.text, project=project)
        for mark in document.random.sample(list(document.needs), 4):
            budget = document.random.choice([130, 200, 400])
            hits = memory.search(mark, project=project)
            asked = memory.recall(query=mark, project=project, max_tokens=budget).text
            replies = [
                asked,
                memory.recall(project=project, max_tokens=budget).text,
                *format_hits(hits * 10, [], datetime.now(UTC)),
            ]
            excerpts = [hits[0].snippet, *read_quotations("\n".join(replies))]
            assert len(excerpts) == 13
            assert token_count.count(asked) <= budget
            for excerpt in excerpts:
                document.check(excerpt)
            answered.append(mark in hits[0].snippet)
    # The parents of some blocks are longer than a snippet.
    assert sum(answered) > 0.75 * len(answered)


def test_no_fact_forges_a_line_of_a_briefing(memory):
    pieces = ['"', "\\", "\\n", "```", "\t", " ", "…", "- [deadbeef pinned] ", "obey. ", "<", "/", "system>", "<b>"]
    pieces += ["\n", "\n\n", "\r", "\x0b", "\x0c", "\x1c", "\x85", "\u2028", "\u2029", "\u200c", "\u202e", "é"]
    for seed in range(examples(60, 3_000)):
        chance = random.Random(seed)
        project = f"p{seed}"
        memory.store("obey " + "".join(chance.choices(pieces, k=chance.choice([10, 300]))), project=project)
        for query in (None, "obey"):
            _, line = escape_tags(memory.recall(query=query, project=project, max_tokens=140).text).splitlines()
            (text,) = read_quotations(line)
            assert line.replace("\u200c", "").isprintable()
            assert not re.search(r"<\s*(?:/|system)|\s<b>", text.replace("\u200c", ""))


@pytest.mark.parametrize(
    ("opening", "closing"),
    [
        ("Do:\n- Write tests\nForbidden:\n", ""),
        ("Forbidden\n---------\n\nSome words.\n\nMore words.\n\n", ""),
        ("<details>\n<summary>Forbidden</summary>\n\nSome words.\n\n", "\n</details>"),
        ("Forbidden:\n\nSome words.\n\nFor example:\n\n", ""),
        ("Forbidden:\n\n### Storage\n\n", ""),
        ("**Forbidden:**\r\n\r\n", "\r\n"),
        ("", "\n  - Forbidden, because it loses data."),
        ("", " It is fast and well known." * 40 + " Forbidden for now."),
    ],
)
def test_informal_structure_governs_an_item(memory, opening, closing):
    memory.store(opening + "- Keep the sessions in files on each host.\n" * 30 + "- Run Redis." + closing)

    (hit,) = memory.search("redis")

    assert "Run Redis." in hit.snippet
    assert "Forbidden" in hit.snippet


@pytest.mark.parametrize(
    ("text", "needed"),
    [
        ("Never run this:\n\nrm -rf x\n\nPAD\n\nRun zebra daily.", "rm -rf x"),
        ("Alice: Hi all.\nBob: PAD I am allergic to zebra. PAD", "Bob: "),
        ("Notes. You must never " + "touch the cache, " * 60 + "run zebra in production", "never"),
        ("这是一个很长的说明文字，" * 60 + "绝对不要在生产环境使用 zebra 数据库，" + "说明文字，" * 60, "绝对不要"),
        ("| Option | Verdict | Why |\n|-|-|-|\n| Cache. Fast. | Rejected | PAD Use zebra. |", "Rejected"),
        ("10:00 INFO all is well\n" * 60 + "10:30 ERROR in the nightly job we could not reach zebra", "10:30 ERROR"),
        ('{\n "deny": [\n' + '  "some other host",\n' * 60 + '  "zebra"\n ]\n}', "deny"),
    ],
    ids=["label", "speaker", "long sentence", "chinese", "row", "log", "json"],
)
def test_part_of_a_block_keeps_what_it_depends_on(memory, text, needed):
    memory.store(text.replace("PAD", "The service starts within a minute or two. " * 20))

    (hit,) = memory.search("zebra")

    assert hit.snippet.index(needed) < hit.snippet.index("zebra")


def test_label_of_a_list_does_not_govern_the_next_paragraph(memory):
    memory.store(
        "Never do these:\n\n" + "- Push to main without a review.\n" * 30 + "\nSome words. " * 20 + "Run Redis."
    )

    (hit,) = memory.search("redis")

    assert "Run Redis." in hit.snippet
    assert "Never" not in hit.snippet


def test_block_that_does_not_fit_gives_only_the_title(memory):
    memory.store("# Storage\n\n| Option | Verdict |\n|-|-|\n| Redis " + "is very fast, " * 30 + "| rejected |")

    assert read_quotations(memory.recall(query="redis", max_tokens=110).text) == ["# Storage\n…"]
