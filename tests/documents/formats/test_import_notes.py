"""Notes as people write them: headings as rules, any front matter, links, observations. No word vanishes."""

import re
import tempfile
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from import_entries import items, read, write

from cortex.documents.formats import readers
from cortex.documents.formats.items import Item, Passage, Skip


def relations(found: list[Item]) -> list[str]:
    return [" / ".join(each.values()) for item in found for each in (item.meta or {}).get("relations", [])]


@pytest.mark.parametrize(
    ("text", "facts"),
    [
        ("# Rules\n\n## Never push\n\n## Use pnpm\n", ["Rules > Never push", "Rules > Use pnpm"]),
        (
            "---\nname: freeze\ndescription: No merges\ntype: project\n---\n\nAsk Ana.\n",
            ["freeze:\n\nNo merges\n\nAsk Ana."],
        ),
        ("---\ntitle: Wi-Fi\nchannel: 11\n---\n", ["Wi-Fi: channel: 11"]),
        ("---\ntitle: Only a title\n---\n", ["Only a title"]),
        ("---\ntags: [a]\n---\n", ["given: tags: a"]),
        ("---\ntitle: Car\naliases: [Van]\n---\n# Car\nRed.\n", ["Car: aliases: Van", "Car: Red."]),
        ("---\ntitle: Re: issue #12\nland: no\nversion: 1.10\n---\n", ["Re: issue #12:\n\nland: no\nversion: 1.10"]),
        ("---\nBuy milk\nand bread\n---\nCall Ann\n", ["Buy milk\nand bread\n\nCall Ann"]),
        ("---\n# Monday\nNote: call Ann\n---\n", ["Monday: Note: call Ann"]),
        ("---\ntitle: T\nstray words\n---\n", ["T: stray words"]),
        ("+++\ntitle = broken\n+++\n", ["title = broken"]),
        ("---\ntitle: T\na: &a [x, x]\nb: [*a, *a]\n---\n", ["T:\n\na: &a [x, x]\nb: *a, *a"]),
    ],
)
def test_note_text_becomes_facts(tmp_path: Path, text: str, facts: list[str]) -> None:
    assert facts == [item.content for item in items(write(tmp_path, text), "markdown")]


@pytest.mark.parametrize(
    "front",
    [
        "---\ntitle: Coffee\ntags: [kitchen, care]\n---",
        "\n---\nTitle: 'Coffee'\nTags:\n- kitchen\n- '#care'\n...",
        "---\ntitle: >-\n  Coffee\ntags: #kitchen #care\n---",
        "---\ntitle: Coffee\ntags:\n\t- kitchen\n\t- care\n---",
        "---\ntitle: Coffee\ntags: kitchen, care\n---",
        '+++\ntitle = "Coffee"\ntags = ["kitchen", "care"]\n+++',
        '{\n  "title": "Coffee",\n  "tags": ["kitchen", "care"]\n}',
        '---json\n{"title": "Coffee", "tags": ["kitchen", "care"]}\n---',
    ],
)
def test_title_and_tags_count_in_any_front_matter(tmp_path: Path, front: str) -> None:
    (item,) = items(write(tmp_path, f"{front}\nDescale it.\n"), "markdown")

    assert item.content == "Coffee: Descale it."
    assert item.tags == ("kitchen", "care")


@pytest.mark.parametrize("globs", ['["*.{ts,tsx}", "a,b"]', "[*.{ts,tsx}, 'a,b']"])
def test_a_comma_within_a_glob_separates_nothing(tmp_path: Path, globs: str) -> None:
    (item,) = items(write(tmp_path, f"---\nglobs: {globs}\n---\nx\n"), "markdown")

    assert item.meta["front_matter"]["globs"] == ["*.{ts,tsx}", "a,b"]


def test_a_note_of_a_vault_has_its_name_links_and_tags(tmp_path: Path) -> None:
    text = (
        "---\nowner: [[Ann]]\n---\nSee [[places/Shed#Door|it]], [x](Tool%20box.md) ![[a.png]] `[[no]]` #garden #12\n"
        "made by:: [[Bo]]\n```\n[[ -f x ]] #no\n```\n"
    )

    found = items(write(tmp_path, text, "Mower.md"), "obsidian")

    assert [(item.content.split()[0], item.tags) for item in found] == [("Mower:", ("garden",))]
    links = ["owner / Ann", "links_to / Shed", "links_to / Tool box", "made by / Bo"]
    assert [f"Mower / {link}" for link in links] == relations(found)


def test_basic_memory_observations_and_relations_are_imported(tmp_path: Path) -> None:
    text = "---\ntitle: Shop\npermalink: shop\n---\n- [decision] Cards only #pay\n- [x] done\n- needs [[Bank]] (now)\n"

    rest, observation = found = items(write(tmp_path, text), "markdown")

    assert observation.content == "Shop: [decision] Cards only #pay"
    assert observation.type == "decision"
    assert observation.tags == ("decision", "pay")
    assert rest.tags == ()
    assert relations(found) == ["Shop / needs / Bank"]


# Each `W` becomes a word that stands nowhere else.
LINES = [
    "---", "---", "+++", "...", "{", "}", "", "", "===", "```", "W W", "# W", "## W", "### [W](W)", "#", "title: W",
    "title: W: W", "name: W", "tags: [W, 'W']", "tags: #W", "description: W # W", "key: |", "  W: W", "  same: W", "- W",
    "  - W", "key: &W !W W", "key: *W", 'key: "W" W', 'key = "W" # W', '"key": "W"', "globs: W", "permalink: W",
    "- [W] W", "[[W|W]]", "[W]: W", "<!-- W -->", "> W", "| W | W |", "\tW", "metadata:", "  type: note", "W:",
]  # fmt: skip


@settings(max_examples=10 * settings.default.max_examples)
@given(st.sampled_from(["", "---", "+++"]), *[st.lists(st.sampled_from(LINES), max_size=8)] * 2, st.booleans())
@example(mark="---", front=["<!-- W -->", "W:"], body=[], vault=False)
def test_no_word_of_a_note_vanishes_unreported(mark: str, front: list[str], body: list[str], vault: bool) -> None:
    text = re.sub("W", lambda found: f"w{found.start()}x", "\n".join([mark, *front, mark, *body]))
    with tempfile.TemporaryDirectory() as folder:
        found = list(readers.read(write(Path(folder), text), "obsidian" if vault else "markdown", name="n"))

    facts = [entry for entry in found if isinstance(entry, Item)]
    kept = str([(item.content, item.meta.get("front_matter")) for item in facts])
    for skip in (entry for entry in found if isinstance(entry, Skip)):
        numbers = [int(number) for number in re.findall(r"\d+", skip.where.partition("(")[0])]
        kept += str(text.split("\n")[numbers[0] - 1 : numbers[-1]])
    passages = [text.split("\n")[int(entry.where[5:]) - 1] for entry in found if isinstance(entry, Passage)]
    if passages and "<!--" in text.rpartition("---")[0]:  # passages are only counted, and a comment shifts their lines
        passages += text.rpartition("---")[0].split("\n")
    kept += str([line for line in passages if line.endswith(":")])  # properties without a value
    assert [word for word in re.findall(r"w\d+x", text) if word not in kept] == [], text
    assert len(facts) == len({item.key for item in facts})


def test_an_embedded_image_is_left_out_and_reported(tmp_path: Path) -> None:
    path = write(tmp_path, f"# Plan\n\nSee ![the flow](data:image/png;base64,{'iVBORw0K' * 20_000}==) first.\n")

    image, text = read(path, "markdown")

    assert Skip("line 3", "an embedded image or file", loss=False) == image
    assert isinstance(text, Item)
    assert text.content == "Plan: See ![the flow](data:image/png;base64,…) first."
