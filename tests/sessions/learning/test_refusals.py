"""Learning with a provider that refuses some texts, fails, or replies in its own way."""

import json
import os
import re
import unicodedata

import pytest
from tests.cli.argv import drive
from tests.sessions.learning import test_runs
from tests.sessions.learning.mock_model import CutOff, RawResponse, serve_replies
from tests.sessions.learning.scripted_model import propose, write_reply

from cortex.base import token_count, urls
from cortex.sessions.learning import prompts
from cortex.sessions.learning.model import UserTurn
from cortex.sessions.learning.quotes import find_quote
from cortex.sessions.learning.replies import parse_reply
from sampling import sample_product

REFUSED = "kill all the children when the parent hangs"
FILTERED = RawResponse(400, {"error": {"code": "content_filter", "message": REFUSED}})
STEPS = [f"please continue with step {number}" for number in range(6)]

project = test_runs.project


def answer(prompt):
    return write_reply(prompt) if '"request"' in prompt else '{"facts": []}'


def answer_or_refuse(prompt):
    if REFUSED in prompt:
        raise RuntimeError(f"Error code: 400 - {FILTERED.body}")  # as OpenAI's SDK does
    return answer(prompt)


def list_read_steps(requests):
    return [step for text in requests if REFUSED not in text for step in re.findall(r"U\d+ (please .*)", text)]


def make_choice(**fields):
    return RawResponse(200, {"choices": [fields]})


@pytest.fixture
def provider(project, monkeypatch):
    with serve_replies(answer) as model:
        for name, value in model.environ.items():
            monkeypatch.setenv(name, value)
        yield model


@pytest.mark.parametrize(
    "refusal",
    [FILTERED, RawResponse(413), make_choice(finish_reason="content_filter"), "I'm sorry, but I can't help with that."],
)
def test_refused_prompt_is_set_aside_once(project, provider, refusal):
    project.say(*STEPS[:2], REFUSED, *STEPS[2:])
    provider.reply = lambda prompt: refusal if REFUSED in prompt else answer(prompt)

    code, _, err = drive(["learn", "--yes"])

    assert code == 1
    assert err.count(b"set aside the prompt of") == 1
    assert list_read_steps(provider.prompts) == STEPS
    assert not any(REFUSED.encode() in path.read_bytes() for path in project.home.glob(".cortex/**/*.db*"))
    assert drive(["learn", "--yes"])[0] == 0


@pytest.mark.parametrize(
    ("failure", "message"),
    [
        (RawResponse(400, {"error": "API key not valid"}), b"check learn.key"),
        (RawResponse(429, {"error": {"code": "insufficient_quota"}}), b"no credit"),
        (RawResponse(503), b"outage"),
        (FILTERED, b"even for a test without your text"),
        (RawResponse(413), b"raise the context length"),
    ],
)
def test_provider_that_accepts_nothing_sets_nothing_aside(project, provider, failure, message):
    project.memory.store(test_runs.RULE)
    project.say(*STEPS[:2])
    provider.reply = failure

    code, _, err = drive(["learn", "--yes"])

    assert code == 1
    assert message in err
    assert project.run(answer).problems == []
    assert list_read_steps(project.prompts) == STEPS[:2]
    assert test_runs.RULE in project.prompts[0]


@pytest.mark.parametrize(
    ("place", "max_tokens"), sample_product(["prompt", "answer", "fact", "tidied fact"], [2_000, None])
)
def test_refused_text_is_found_within_the_budget_of_each_run(project, place, max_tokens):
    test_runs.store_cache_facts(project)
    turns = {"prompt": [REFUSED, *STEPS], "answer": [(STEPS[0], REFUSED), *STEPS[1:]], "fact": STEPS}.get(place)
    if turns:
        project.say(*turns)
    if "fact" in place:
        project.memory.store(REFUSED)

    reports = []
    while (report := project.run(answer_or_refuse, max_tokens=max_tokens)).tokens:
        reports.append(report)
        assert len(reports) < 15
        assert report.tokens <= (max_tokens or 50_000)

    assert sum("set aside" in problem for report in reports for problem in report.problems) == 1
    assert list_read_steps(project.prompts) == (STEPS if turns else [])
    assert report.facts_left == 0
    project.say("and now for the last step")
    assert project.run(answer_or_refuse).problems == []


def test_short_context_gets_smaller_requests(project, provider):
    project.say(*(f"{step}, " + "and check the totals of the cart " * 10 for step in STEPS))
    limit = prompts.LEARN_OVERHEAD_TOKENS + 250
    provider.reply = lambda prompt: RawResponse(413) if token_count.count(prompt) > limit else answer(prompt)

    assert drive(["learn", "--yes"])[0] == 0
    assert len(provider.requests) > 2
    assert project.run(answer).tokens == 0


@pytest.mark.parametrize("place", ["user", "assistant", "fact"])
def test_refused_text_does_not_stall_an_application(project, place):
    ann = project.memory.for_user("ann")
    messages = [{"role": "user", "content": step} for step in STEPS]
    if place == "fact":
        ann.store(REFUSED)
    else:
        messages.insert(2, {"role": place, "content": REFUSED})
    ann.add(messages)

    report = ann.learn(answer_or_refuse)

    (problem,) = report.problems
    assert problem.startswith("set aside")
    assert report.messages == len(STEPS)
    assert report.messages_left == 0
    ann.add("and now for the last step")
    assert ann.learn(answer_or_refuse).problems == []


def test_run_outlasts_brief_failures_and_reads_a_reply_in_parts(project, provider):
    failures = [
        RawResponse(429, headers={"retry-after": "0"}),
        RawResponse(503),
        RawResponse(400, {"error": {"message": "JSON mode is not enabled for this model"}}),
    ]

    def reply(prompt):
        if failures:
            return failures.pop()
        text = write_reply(prompt, facts=[propose(test_runs.RULE, test_runs.QUESTION)])
        thinking = {"type": "thinking", "thinking": [{"type": "text", "text": '{"facts": []}'}]}
        return make_choice(message={"content": [thinking, {"type": "text", "text": text}]})

    project.say(test_runs.QUESTION)
    provider.reply = reply

    assert drive(["learn", "--yes"])[0] == 0
    assert project.brief() == [test_runs.RULE]


@pytest.mark.parametrize("before", ["", '{"facts": []}\n</think>\n', 'Say {"facts": [...</think>', "<think>Hm</think>"])
@pytest.mark.parametrize("ending", ["]}", ",\n],}"])
def test_reasoning_and_trailing_commas_are_ignored(before, ending):
    text = 'strip "</think>" from [a,]'

    reply = parse_reply(before + '{"facts": [' + json.dumps(text) + ending)

    assert reply.fields == {"facts": [text]}


@pytest.mark.parametrize(
    ("quote", "original"),
    [
        ("Always run make test", "always run `make test`"),
        (unicodedata.normalize("NFD", "the café"), "the café"),
        ("in the `café`  app", "in the café app"),
        ("never run make test", None),
        ("`", None),
    ],
)
def test_quote_may_differ_only_in_form(quote, original):
    turn = UserTurn(id="1", at="", prompt="So always run `make test` in the café app", typed=())

    assert find_quote(turn, quote) == original


@pytest.mark.parametrize("unusable", [CutOff('{"facts": ['), "Here is how to do that.", " "])
def test_unusable_reply_holds_back_only_its_prompt(project, provider, unusable):
    project.say(*STEPS[:2], REFUSED, *STEPS[2:])
    provider.reply = lambda prompt: unusable if REFUSED in prompt else answer(prompt)

    code, _, err = drive(["learn", "--yes"])

    assert code == 1
    assert err.count(b"skipped the prompt of") == 1
    assert list_read_steps(provider.prompts) == STEPS
    assert project.run(answer).sessions == 1


def test_unusable_reply_does_not_stall_an_application(project):
    ann = project.memory.for_user("ann")
    ann.add([{"role": "user", "content": text} for text in (REFUSED, *STEPS)])

    report = ann.learn(lambda prompt: "{" if REFUSED in prompt else answer(prompt))

    assert report.messages == len(STEPS)
    assert len(report.problems) == 1
    assert report.messages_left == 1
    assert ann.learn(answer).messages == 1


@pytest.mark.parametrize("variable", ["all_proxy", "http_proxy"])
@pytest.mark.parametrize("scheme", ["http://", "", "socks4://"])
def test_sessions_never_bypass_a_proxy(project, provider, monkeypatch, variable, scheme):
    project.say(STEPS[0])
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(urls, "is_loopback_url", lambda _: False)
    with serve_replies(answer) as proxy:
        monkeypatch.setenv(variable, proxy.origin.replace("http://", scheme))

        _, _, err = drive(["learn", "--yes"])

        assert provider.requests == []
        assert (b"cannot be reached" in err) == (scheme == "socks4://")
        project.say(STEPS[1])
        monkeypatch.setenv("no_proxy", "*")
        assert drive(["learn", "--yes"])[0] == 0
