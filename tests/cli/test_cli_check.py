"""`cortex check` for one user: consent, evidence, marks, and what is checked again."""

import json

import pytest
from tests.cli.learners import answer_questions
from tests.cli.teams import Team
from tests.sessions.learning.mock_model import RawResponse
from tests.trust.checking import checkers
from tests.trust.checking.checkers import (
    CONFIG,
    RETRIES,
    RULES,
    VAGUE,
    WRONG_PORT,
    check,
    confirm,
    contradict,
    judge,
    list_asked,
    list_verdicts,
    push_files,
    write_files,
)

model = checkers.model
pytestmark = pytest.mark.usefixtures("model")

TOKEN = "ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8"


@pytest.fixture
def ana(tmp_path):
    mate = Team(tmp_path).join("ana", follow=False)
    push_files(mate, {"config.py": CONFIG, "CLAUDE.md": RULES, "scripts/deploy.sh": "echo deploy\n"})
    return mate


def list_votes(mate, fact_id):
    return [(vote["agent"], vote["vote"]) for vote in mate.ask("show", fact_id)["votes"]]


@pytest.mark.quick
def test_false_rule_is_reported_marked_and_reviewed(ana):
    ana.run("import", "--discover", "--yes")

    output = ana.run("check", "--yes", code=1)

    assert "CLAUDE.md:6 says: port 8000" in output
    assert "config.py:1: PORT = 9000" in output
    assert "objection by cortex-check: Contradicted: port 8000 Evidence: config.py:1" in ana.run("search", "port")
    review = ana.run("review", "--kind", "disputed", "--limit", "5")
    assert "It says “port 8000”, but config.py:1 has “PORT = 9000”. The port is 9000. Fix CLAUDE.md:6." in review
    assert ana.git("status", "--porcelain") == ""


def test_client_that_loads_the_rule_file_itself_is_warned_until_it_is_fixed(ana):
    ana.run("import", "--discover", "--yes")
    check(ana, "--yes", code=1)

    assert "CLAUDE.md may be wrong" in json.dumps(ana.start_session("one"))
    write_files(ana, {"CLAUDE.md": RULES.replace("8000", "9000")})
    assert "may be wrong" not in json.dumps(ana.start_session("two"))
    assert check(ana)["contradictions"] == []


def test_each_result_is_a_vote_with_its_evidence(ana):
    wrong, right, vague = map(ana.store, (WRONG_PORT, RETRIES, VAGUE))

    report = check(ana, "--yes", code=1)

    assert list_verdicts(report) == {wrong: "contradicted", right: "confirmed", vague: "unclear"}
    assert [list_votes(ana, each) for each in (wrong, right, vague)] == [[("cortex-check", v)] for v in (-1, 1, 0)]
    assert f"Evidence: config.py:2: RETRIES = 3\n      Commit: {report['commit'][:12]}" in ana.run("show", right)
    assert ana.ask("vote-ledger", "verify")["ok"]
    assert any("admin key" in note for note in report["notes"])


def test_only_a_new_finding_fails_the_run(ana, model):
    wrong = ana.store(WRONG_PORT)
    first = check(ana, "--yes", code=1)

    second = check(ana, "--yes")
    named = check(ana, wrong, "--yes")

    assert first["new"] == 1
    assert [(each["fact"], each["is_new"]) for each in second["contradictions"]] == [(wrong, False)]
    assert named["new"] == 0
    assert len(model.requests) == 2


@pytest.mark.parametrize("options", [(), ("--json",)])
def test_nothing_is_sent_without_consent(ana, model, options):
    ana.store(WRONG_PORT)

    assert "pass --yes" in ana.run("check", *options)
    assert model.requests == []


@pytest.mark.parametrize("agrees", [True, False])
def test_question_names_the_recipient_and_the_source_code(ana, model, monkeypatch, agrees):
    ana.store(RETRIES)
    answer_questions(monkeypatch, Send=agrees)

    output = ana.run("check")

    assert f"to {model.url}" in output
    assert "source code of origin/main" in output
    assert len(model.requests) == agrees


def test_missing_model_fails_only_a_run_that_asks_for_one(ana, monkeypatch):
    ana.store(RETRIES)
    monkeypatch.delenv("CORTEX_LEARN_MODEL")

    assert "no model was asked" in check(ana)["notes"][-1]
    assert "no model was asked" in check(ana, "--yes", code=1)["problems"][0]


def test_gone_path_is_listed_with_its_date_and_is_new_for_a_time(ana):
    fact = ana.store("Deploy with scripts/deploy.sh")
    ana.git("rm", "scripts/deploy.sh")
    ana.push()

    [gone] = check(ana, code=1)["gone"]

    assert (gone["name"], gone["facts"]) == ("scripts/deploy.sh", [fact])
    assert "scripts/deploy.sh: removed on 20" in ana.run("check", code=1)
    assert check(ana, "--since", "2999-01-01")["gone"] == [gone | {"is_new": False}]
    ana.run("revise", fact, "--confirm")
    assert check(ana)["gone"] == []


def test_rule_file_outside_the_memory_is_named(ana):
    assert "CLAUDE.md" in check(ana)["notes"][0]
    ana.run("import", "--discover", "--yes")
    assert "CLAUDE.md" not in str(check(ana)["notes"])


@pytest.mark.parametrize(
    "verdict",
    [
        contradict(quote="PORT = 7000"),
        contradict(path="untracked.py"),
        contradict(path="unpushed_branch.py"),
        contradict(quote="UNCOMMITTED = 1"),
        contradict(path="../shop/config.py"),
        contradict(path="link.py", quote="config.py"),
        contradict(path=".env"),
        contradict(path="CLAUDE.md", quote="We like short functions."),
        contradict(statement="port 1234"),
        contradict(quote="="),
        {"verdict": "contradicted"},
        {"verdict": "confirmed", "evidence": [*confirm()["evidence"], *confirm("RETRIES = 4")["evidence"]]},
    ],
)
def test_invalid_evidence_changes_nothing(ana, model, verdict):
    (ana.clone / "link.py").symlink_to("config.py")
    push_files(ana, {".env": CONFIG})
    ana.git("switch", "-c", "feature")
    write_files(ana, {"unpushed_branch.py": CONFIG})
    ana.commit()
    write_files(ana, {"untracked.py": CONFIG, "config.py": CONFIG + "UNCOMMITTED = 1\n"})
    fact = ana.store(WRONG_PORT)
    model.reply = judge({"port": verdict})

    report = check(ana, "--yes", code=1)

    assert report["checked"] == []
    assert "no valid verdict" in report["problems"][-1]
    assert list_votes(ana, fact) == []
    assert report["facts_left"] == 1


@pytest.mark.parametrize("path", ["docs/server.md", "docs/copy.md"])
def test_own_file_is_no_evidence(ana, model, path):
    text = f"# Server\n\n{WRONG_PORT}.\n"
    push_files(ana, {"docs/server.md": text, "docs/copy.md": text})
    ana.run("import", "docs/server.md")
    model.reply = judge({"port": confirm(WRONG_PORT, path)})

    assert "own file" in check(ana, "--yes", code=1)["problems"][0]


@pytest.mark.parametrize("source", ["config.py:2", "config.py#L2"])
def test_file_that_an_agent_cited_is_evidence(ana, source):
    fact = ana.store(RETRIES, "--source", source)

    assert list_verdicts(check(ana, "--yes")) == {fact: "confirmed"}


def test_model_can_correct_a_rejected_quote(ana, model):
    fact = ana.store(RETRIES)
    model.reply = lambda prompt: judge({"": confirm() if "quote is not in" in prompt else confirm("RETRY")})(prompt)

    assert list_verdicts(check(ana, "--yes")) == {fact: "confirmed"}


@pytest.mark.parametrize(
    "content",
    [
        b"# Settings\r\nPORT = 80000\r\n",
        "# Settings\nPORT = 80000\n".encode("utf-16"),
        "# Réglages\nPORT   =\t80000".encode("latin-1"),
        "\ufeff# Settings\nPORT = 80000\n".encode(),
    ],
)
def test_quote_becomes_its_complete_line(ana, model, content):
    push_files(ana, {"my settings.py": content})
    ana.store(WRONG_PORT)
    model.reply = judge({"port": confirm("PORT = 8000", "./my settings.py")})

    [evidence] = check(ana, "--yes")["checked"][0]["evidence"]

    assert (evidence["path"], evidence["line"], evidence["quote"]) == ("my settings.py", 2, "PORT = 80000")


def test_searches_show_the_default_branch_without_secrets(ana, model):
    key = "-----BEGIN RSA PRIVATE KEY-----\nMIIEowIBAAKCAQEAmarker7\n-----END RSA PRIVATE KEY-----\n"
    files = {".env": "MARKER=in-env\n", "deploy/signing": key, "ci.py": f'# marker\nTOKEN = "{TOKEN}"\nLAST = 1\n'}
    push_files(ana, files | {"db.py": "# marker: connect as Xk29fjs7Qp\n", "logo.png": b"\x89PNG\0marker"})
    write_files(ana, {"notes.py": "# marker untracked\n"})
    ana.store("The database password is Xk29fjs7Qp", "--allow-secret")
    ana.store(RETRIES)
    searches = [{"text": "MARKER"}, {"text": "ghp_"}, {"text": "a\nb"}, {"path": "deploy"}, {"text": "--help"}]
    model.reply = judge(
        searches=[*searches, *({"path": path} for path in (*files, "notes.py", "logo.png", "/etc/passwd"))]
    )

    check(ana, "--yes")

    sent = "\n".join(model.prompts)
    assert "ci.py:\n1: # marker" in sent
    assert "3: LAST = 1" in sent
    assert '"ghp_"\n(no match)' in sent
    assert [text for text in ("in-env", "MIIEow", TOKEN, "Xk29fjs7Qp", "untracked", "root:") if text in sent] == []


def test_search_never_names_a_file_for_a_match_in_its_secret(ana, model):
    plain = {f"plain{number:02}.py": "PREFIX = 'ghp_'\n" for number in range(19)}
    push_files(ana, plain | {"a_secret.py": f'TOKEN = "{TOKEN}"\n', "z_secret.py": f'TOKEN = "{TOKEN}"\n'})
    ana.store(RETRIES)
    model.reply = judge(searches=[{"text": "ghp_"}])

    check(ana, "--yes")

    results = model.prompts[-1].partition("Results of your searches")[2]
    assert "plain18.py" in results
    assert "_secret.py" not in results


def test_private_facts_and_decisions_are_not_sent(ana, model):
    ana.store("The staging server has port 8000", "--private")
    ana.store("We chose port 8000 because it is easy to type", "--type", "decision")

    report = check(ana, "--yes")

    assert model.requests == []
    assert "1 private fact" in report["notes"][-1]


def test_order_is_contested_then_rule_files_then_most_delivered(ana, model):
    delivered = ana.store("Orders are archived every night", "--type", "error")
    ana.start_session("one")
    ana.run("import", "--discover", "--yes")
    ana.run("vote", ana.store("Refunds take a week"), "-1", "--reason", "They take a day", "--agent", "auditor")
    ana.store(VAGUE)
    model.reply = judge({})

    check(ana, "--yes")

    texts = [text for prompt in model.prompts for text in list_asked(prompt).values()]
    starts = ["Refunds", "Shop > Server", "Shop > Style", "Orders", "Customers"]
    assert [text[1 : len(start) + 1] for text, start in zip(texts, starts, strict=True)] == starts
    assert list_votes(ana, delivered) == [("cortex-check", 0)]


def test_fact_is_checked_again_only_if_it_or_its_evidence_changes(ana, model):
    wrong, right, vague = map(ana.store, (WRONG_PORT, RETRIES, VAGUE))
    model.reply = judge(
        {"8000": contradict(), "3 times": confirm(), "evening": {"verdict": "unclear", "watch": ["Peak"]}}
    )
    check(ana, "--yes", code=1)

    push_files(ana, {"config.py": "# Settings\n" + CONFIG, "other.py": "pass\n"})
    assert check(ana, "--yes")["checked"] == []

    model.reply = judge({"8000": confirm("PORT = 8000"), "3 times": confirm()})
    push_files(ana, {"config.py": CONFIG.replace("9000", "8000"), "other.py": "PEAK_HOUR = 20\n"})
    report = check(ana, "--yes")
    assert list_verdicts(report) == {wrong: "confirmed", vague: "unclear"}
    assert report["contradictions"] == []
    assert ana.ask("show", wrong)["objection"] is None

    ana.run("revise", right, f"{RETRIES} in all")
    assert list_verdicts(check(ana, "--yes")) == {right: "confirmed"}


def test_line_with_an_invisible_character_stays_valid_evidence(ana, model):
    push_files(ana, {"config.py": "RETRIES = 3  # \u26a0\ufe0f see\u200bdocs\n"})
    ana.store(RETRIES)
    check(ana, "--yes")

    push_files(ana, {"other.py": "pass\n"})

    assert check(ana, "--yes")["checked"] == []


def test_person_overrules_a_finding(ana):
    wrong = ana.store(WRONG_PORT)
    check(ana, "--yes", code=1)

    ana.run("resolve", wrong, "true")

    report = check(ana, "--yes")
    assert (report["contradictions"], report["checked"]) == ([], [])


def test_forget_erases_the_evidence(ana):
    wrong = ana.store(WRONG_PORT)
    check(ana, "--yes", code=1)

    ana.run("forget", wrong, "--yes")

    files = [path for path in (ana.home / ".cortex").rglob("*") if path.is_file()]
    assert [path.name for path in files if b"port 8000" in path.read_bytes()] == []


def test_token_limit_holds_and_the_next_run_continues(ana, model):
    push_files(ana, {f"part{number}.py": "value = 'a long line of code to read'\n" * 200 for number in range(16)})
    facts = {ana.store(f"Queue number {number} is called q{number}") for number in range(10)}
    searches = [{"path": f"part{number}.py"} for number in range(16)]
    model.reply = lambda prompt: judge({})(prompt) if "No more" in prompt else json.dumps({"searches": searches})

    first = check(ana, "--yes", "--max-tokens", "20000")
    second = check(ana, "--yes", "--max-tokens", "20000")

    assert 15_000 < first["tokens"] <= 20_000
    assert (first["facts_left"], second["facts_left"]) == (2, 0)
    assert {*list_verdicts(first), *list_verdicts(second)} == facts


def test_fact_that_breaks_requests_does_not_hold_up_the_others(ana, model):
    poison, right, vague = map(ana.store, ("The poison is in the pantry", RETRIES, VAGUE))
    model.reply = lambda prompt: "No JSON here" if "poison" in prompt else judge()(prompt)

    report = check(ana, "--yes", code=1)

    assert list_verdicts(report) == {right: "confirmed", vague: "unclear"}
    assert [poison[-8:] in problem for problem in report["problems"]] == [True]


def test_provider_error_ends_the_run(ana, model):
    ana.store(RETRIES)
    ana.store(VAGUE)
    model.reply = RawResponse(401, {"error": {"message": "invalid api key"}})

    report = check(ana, "--yes", code=1)

    assert "rejected the credentials" in report["problems"][0]
    assert (len(model.requests), report["facts_left"]) == (1, 2)


def test_fact_that_changes_during_the_request_gets_no_vote(ana, model, process):
    fact = ana.store(WRONG_PORT)

    def reply(prompt):
        assert process("revise", fact, "The server listens on some port").returncode == 0
        return judge()(prompt)

    model.reply = reply

    assert "cannot record" in check(ana, "--yes", code=1)["problems"][0]
    assert list_votes(ana, fact) == []


def test_agent_carries_the_requests(ana, model):
    wrong = ana.store(WRONG_PORT)
    request = check(ana, "--print")["text"]

    searched = check(ana, "--apply", "-", stdin=json.dumps({"searches": [{"text": "port"}]}))
    applied = check(ana, "--apply", "-", stdin=f"```json\n{judge()(request)}\n```")

    assert "config.py:\n1: PORT = 9000" in searched["text"]
    assert list_verdicts(applied) == {wrong: "contradicted"}
    assert check(ana, "--print")["text"] is None
    assert "already has a verdict" in check(ana, "--apply", "-", stdin=judge()(request), code=1)["problems"][0]
    assert list_verdicts(check(ana, wrong, "--apply", "-", stdin=judge()(request))) == {wrong: "contradicted"}
    assert model.requests == []


@pytest.mark.parametrize("words", [("--print", "--yes"), ("--print", "--apply", "-"), ("--since", "whenever")])
def test_invalid_options_are_refused(ana, words):
    assert check(ana, *words, code=2)["error"]["kind"] == "invalid"


def test_folder_without_a_repository_is_refused(ana, tmp_path):
    ana.clone = tmp_path / "work"

    assert "git repository" in check(ana, code=1)["error"]["message"]
