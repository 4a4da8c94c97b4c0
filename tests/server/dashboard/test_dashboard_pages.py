"""The content of dashboard pages, and escaping of stored text."""

import re
from pathlib import Path

import pytest
from dashboard_client import Elements, Visitor

from cortex.admin.database_file import InitNode
from cortex.memory.model import StoredFact
from cortex.memory.ops.facts.write import ReviseFact
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.ledger.ledger import MakeCheckpoint
from cortex.trust.ops.ledger.verify_external import VerifyExternal
from cortex.trust.ops.people.api_keys import CreateKey
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.log import InitVoteLog
from memory_harness import Memory

# Texts that would do something if any page took them for markup, an address, a style or a script.
HOSTILE = (
    "<script>alert(1)</script>",
    "\"><img src=x onerror=alert(1)>",
    "'><svg/onload=alert(1)>",
    "</title></textarea></style></script><b>",
    "javascript:alert(1)",
    "{{ 7 * 7 }}{% include 'x' %}${7*7}",
    "\" style=\"position:fixed\" onmouseover=\"alert(1)",
    "<a href='javascript:alert(1)'>x</a>",
    "--><!--<script>",
    "&lt;script&gt;&#x3c;b&#x3e;",
    "url(javascript:alert(1)); } * { display: none",
    "]]><x xlink:href='data:text/html,x'/>",
)  # fmt: skip
TURNING = "invoice_\u202efdp.exe\u2066\u200b\x9f"

ELEMENTS = {
    "html",
    "head",
    "meta",
    "title",
    "link",
    "script",
    "noscript",
    "body",
    "a",
    "header",
    "img",
    "nav",
    "ul",
    "li",
    "div",
    "form",
    "button",
    "span",
    "main",
    "section",
    "h1",
    "h2",
    "p",
    "small",
    "svg",
    "path",
    "line",
    "rect",
    "text",
    "circle",
    "code",
    "bdi",
    "time",
    "label",
    "input",
    "select",
    "option",
    "fieldset",
    "legend",
    "mark",
    "table",
    "thead",
    "tbody",
    "tr",
    "th",
    "td",
    "details",
    "summary",
    "pre",
    "dl",
    "dt",
    "dd",
    "strong",
    "br",
    "progress",
    "datalist",
    "textarea",
    "kbd",
    "q",
    "h3",
    "h4",
    "del",
    "ins",
    "blockquote",
}


def hostile_memory(memory: Memory) -> list[StoredFact]:
    """A memory in which every field that somebody may choose says something hostile."""
    memory.call(InitNode())
    memory.call(AddAgent(name="auditor"))
    made = []
    for number, text in enumerate(HOSTILE):
        name = text[:100]
        fact = memory.store(
            f"{text} {number}",
            project=f"p{name}",
            type=name[:60],
            tags=[name],
            key=name,
            source=text,
            thread=name,
            seq=number,
            meta={text: [text], "relations": [{"subject": f"A {name}", "predicate": "uses", "object": f"B {name}"}]},
        )
        memory.call(CastVote(id=fact.id, vote=1, agent="auditor", reason=text))
        memory.call(ReviseFact(id=fact.id, content=f"{text} revised"))
        memory.call(CastVote(id=fact.id, vote=-1, agent="auditor", reason=text))
        memory.call(CreateKey(name=f"{name} {number}", scopes=["read"], projects=[name.replace(",", "")]))
        made.append(fact)
    return made


def pages(memory: Memory, facts: list[StoredFact]) -> list[str]:
    """Every page there is, those that name something with everything there is."""
    from cortex.server.dashboard.rendering import build_link

    return [
        "/", "/search", "/graph", "/agents", "/agents/auditor", "/ledger", "/server", "/cluster", "/conflicts", "/keys", "/login", "/nowhere",
        *(build_link("facts", fact.id) for fact in facts),
        *(build_link("graph", project=fact.project, entity=f"A {fact.project[1:]}") for fact in facts),
        *(build_link(name, **{field: text}) for text in HOSTILE for name, field in
          (("", "project"), ("search", "q"), ("search", "project"), ("search", "as_of"), ("search", "type"), ("graph", "entity"),
           ("login", "next"))),
        *(build_link("facts", text) for text in HOSTILE),
        "/facts", "/review", "/review?kind=changed", *(build_link("review", project=fact.project) for fact in facts),
        *(build_link("facts", **{field: text}) for text in HOSTILE for field in ("project", "agent", "type", "since", "done", "q", "tag", "after")),
        "/ledger/votes", "/ledger/checkpoints", "/users", *(build_link("ledger", project=fact.project) for fact in facts),
        *(build_link("ledger", "votes", **{field: text}) for text in HOSTILE for field in ("agent", "before", "project")),
        *(build_link("ledger", origin=text) for text in HOSTILE),
        *(build_link("agents", text) for text in HOSTILE),
        *(build_link(text) for text in HOSTILE),
    ]  # fmt: skip


def check_escaped(html: str, page: str) -> None:
    """Check that a page has only the templates' elements, no code in attributes, and no link to another site."""
    shown = Elements(html)
    assert {name for name, _ in shown.found} <= ELEMENTS, page
    for name, attributes in shown.found:
        assert not [key for key in attributes if key.startswith("on") or key in {"style", "srcdoc"}], (page, name)
        for key in {"href", "src", "action", "xlink:href"} & set(attributes):
            assert re.match(r"/(?![/\\])|#", attributes[key] or ""), (page, name, attributes)


def test_stored_and_query_text_is_always_escaped(memory: Memory) -> None:
    facts = hostile_memory(memory)
    visitor = Visitor(memory).enter()

    for page in pages(memory, facts):
        answer = visitor.get(page)

        assert answer.status_code < 500, page
        check_escaped(answer.text, page)


def test_hostile_texts_are_shown_as_they_are(memory: Memory) -> None:
    facts = hostile_memory(memory)
    visitor = Visitor(memory).enter()

    for fact, text in zip(facts, HOSTILE, strict=True):
        assert f"{text} revised" in Elements(visitor.get(f"/facts/{fact.id}").text).text


def test_bidi_and_invisible_characters_are_made_visible(memory: Memory) -> None:
    fact = memory.store(TURNING, meta={TURNING: TURNING})
    visitor = Visitor(memory).enter()

    for page in ("/", "/search", "/search?q=invoice_", f"/facts/{fact.id}", f"/search?q={TURNING}"):
        shown = visitor.get(page).text
        assert "[U+202E]fdp.exe[U+2066][U+200B][U+009F]" in shown, page
        assert not set(shown) & {"\u202e", "\u2066", "\u200b", "\x9f"}, page


def test_manually_edited_database_still_renders(memory: Memory) -> None:
    facts = [memory.store(f"The sky is {colour}", key="sky") for colour in ("blue", "grey", "red")]
    with memory.sql() as file:
        file.execute("UPDATE revision SET valid_from = 'soon', recorded_at = '<b>', type = '<i>' WHERE id = 2")
        file.execute("UPDATE revision SET valid_until = '9999-12-31T00:00:00.000000Z' WHERE id = 3")
    visitor = Visitor(memory).enter()

    for page in ("/", "/search", "/search?q=sky", "/ledger", *(f"/facts/{fact.id}" for fact in facts)):
        answer = visitor.get(page)

        assert answer.status_code == 200, (page, answer.text)
        assert "<b>" not in answer.text, page


def test_every_response_has_security_headers(visitor: Visitor) -> None:
    for path in ("/", "/login", "/nowhere", "/facts/none", "/assets/dashboard.css", "/assets/none"):
        headers = visitor.get(path).headers

        assert headers["content-security-policy"].startswith("default-src 'none'; script-src 'self'; style-src 'self'")
        assert "unsafe" not in headers["content-security-policy"]
        assert headers["x-content-type-options"] == "nosniff"


def test_empty_pages_suggest_a_command(visitor: Visitor) -> None:
    for page, command in (
        ("/", "store"),
        ("/search", "store"),
        ("/agents", "agent add"),
        ("/ledger", "ledger checkpoint"),
    ):
        assert f"cortex {command}" in Elements(visitor.get(page).text).text, page


def test_search_supports_valid_time_and_recorded_time(memory: Memory) -> None:
    memory.store("Invoices go out on the 3rd", key="invoices")
    memory.clock.advance(days=30)
    memory.store("Invoices go out on the 5th", key="invoices")
    memory.clock.advance(days=30)
    visitor = Visitor(memory).enter()

    def search_ordinals(query: str) -> list[str]:
        return re.findall(r"\b\d(?:rd|th)\b", Elements(visitor.get(f"/search?q=invoices&{query}").text).text)

    assert search_ordinals("") == ["5th"]
    assert search_ordinals("as_of=2026-03-20") == ["3rd"]
    assert search_ordinals("as_of=2026-03-20+08%3A00&known_at=2026-03-21") == ["3rd"]
    assert search_ordinals("known_at=2026-03-20T08:00:00Z") == ["3rd"]
    assert visitor.get("/search?as_of=yesterday").status_code == 200
    assert visitor.get("/search?as_of=soon").status_code == 400


def test_fact_page_shows_votes_and_missing_support(memory: Memory) -> None:
    memory.call(InitNode())
    fact = memory.store("The sky is blue")
    memory.call(AddAgent(name="auditor", trust="trusted"))
    memory.call(CastVote(id=fact.id, vote=1, agent="auditor", reason="Seen at noon"))
    visitor = Visitor(memory).enter()

    shown = Elements(visitor.get(f"/facts/{fact.id[-8:]}").text).text

    assert "Seen at noon" in shown
    assert "2.20" in shown
    assert "A verdict still needs" in shown


def test_downloaded_proofs_verify_independently(memory: Memory, tmp_path: Path) -> None:
    votes = memory.call(InitVoteLog())
    fact = memory.store("The sky is blue")
    vote = memory.call(CastVote(id=fact.id, vote=1, agent="auditor"))
    trust = tmp_path / "trust"
    trust.write_text("\n".join([f"log {memory.call(MakeCheckpoint()).vkey}", *votes.trust]))
    visitor = Visitor(memory).enter()

    for path, name in ((f"/facts/{fact.id}", f"fact-{fact.id[-8:]}"), (f"/votes/{vote.vote_id}", "vote-")):
        proved = visitor.get(f"{path}/proof.json")
        (tmp_path / "proof.json").write_bytes(proved.content)
        report = memory.call(VerifyExternal(path=str(tmp_path / "proof.json"), trust=str(trust)))

        assert report.status == "valid", report
        assert proved.headers["content-disposition"].startswith(f'attachment; filename="{name}')


def test_agent_page_shows_reputation_history(memory: Memory) -> None:
    memory.call(InitNode())
    memory.call(AddAgent(name="auditor", trust="standard"))
    memory.clock.advance(days=400)
    visitor = Visitor(memory).enter()

    shown = visitor.get("/agents/auditor").text

    assert "trust: standard, 75%" in shown
    assert "auditor" in visitor.get("/agents").text


def test_a_key_is_shown_once(visitor: Visitor) -> None:
    shown = Elements(visitor.post("/keys", name="for the shop", scope="write", projects="shop*").text).text
    secret = re.search(r"ctx_[\w-]+", shown)

    assert secret is not None
    assert secret[0] not in visitor.get("/keys").text
    assert "shop*" in visitor.get("/keys").text
    assert Visitor(visitor.memory).post("/login", key=secret[0]).status_code == 303


@pytest.mark.parametrize("field", [{"name": ""}, {"per_minute": "many"}, {"agent": "no agent"}, {"scope": "root"}])
def test_invalid_key_request_shows_a_form_error(visitor: Visitor, field: dict[str, str]) -> None:
    answer = visitor.post("/keys", **{"name": "shop", **field})

    assert answer.status_code == 400
    assert 'role="alert"' in answer.text
