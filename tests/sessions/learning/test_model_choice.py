"""The choice of a model, and the models that need no real client: a URL, a function and stand-in programs."""

import asyncio
import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from tests.sessions.learning.mock_model import CutOff, RawResponse, Reply, build_chat_response, serve_replies

from cortex import settings
from cortex.errors import CortexError, Invalid, TimedOut, Unavailable
from cortex.sessions.learning.model import LanguageModel
from cortex.sessions.learning.models.choosing import choose_model
from cortex.sessions.learning.models.function import FunctionModel

PROMPT = "Why are you starting a zebra for this test? " * 200
ECHO = {"error": {"message": "zebra"}}
ANSWER = """printf '%s\\n' '{"type": "result", "result": "{}"}'"""

needs_shell = pytest.mark.skipif(sys.platform == "win32", reason="the stand-in programs are shell scripts")


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "shop/.git").mkdir(parents=True)
    (tmp_path / "shop/src").mkdir()
    monkeypatch.chdir(tmp_path / "shop/src")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    return tmp_path / "shop"


def choose(client: str | None = "claude-code", via: str | None = None, **flags: object) -> LanguageModel:
    return choose_model(settings.load(flags={"learn_model": "small", **flags}), client, via)


def ask(model: LanguageModel) -> str:
    return asyncio.run(model.ask(PROMPT))


def write_program(path: Path, script: str = ANSWER) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\nPATH=$PATH:{os.defpath}\n{script}\n")
    path.chmod(0o755)


def report_tokens(tokens: int, server: str = "") -> RawResponse:
    usage = {"usage": {"prompt_tokens": tokens}, "system_fingerprint": server}
    return RawResponse(200, build_chat_response("{}") | usage)


@pytest.mark.parametrize("ending", ["", "/", "/chat/completions", "?key=zebra"])
def test_url_is_asked_for_one_json_object(ending: str) -> None:
    with serve_replies(report_tokens(2_011, "fp_ollama")) as server:
        model = choose(learn_url=server.url + ending, learn_key="key")
        assert ask(model) == "{}"

    assert server.url == model.recipient
    assert server.prompts == [PROMPT]
    assert server.requests[0]["model"] == "small"
    assert server.requests[0]["response_format"] == {"type": "json_object"}
    assert server.headers[0]["authorization"] == "Bearer key"


def test_server_without_json_mode_works() -> None:
    replies: list[Reply] = [RawResponse(400, {"error": "unsupported response_format"}), "{}"]
    with serve_replies(lambda _: replies.pop(0)) as server:
        assert ask(choose(via=server.url)) == "{}"

    assert "response_format" not in server.requests[1]


def test_key_goes_only_to_the_configured_url() -> None:
    with serve_replies() as configured, serve_replies() as other:
        ask(choose(via=other.url, learn_url=configured.url, learn_key="key"))

    assert "authorization" not in other.headers[0]


@pytest.mark.parametrize(
    ("reply", "message"),
    [
        (RawResponse(401, ECHO), "check learn.key"),
        (RawResponse(307, ECHO, {"location": "/zebra/chat/completions"}), "redirects"),
        (RawResponse(400, {"error": "zebra exceeds the context size"}), "too long"),
        (RawResponse(200, ECHO), "unknown reason"),
        (RawResponse(200, {"choices": []}), "not a chat completion"),
        (lambda _: "zebra" * 2_000_000, "more than 8 MiB"),
        (report_tokens(1_500, "fp_ollama"), "only part of the request"),
        (report_tokens(2_048, "fp_ollama"), "only part of the request"),
        (report_tokens(2_050, "fp_ollama"), "only part of the request"),
        (CutOff('{"zebra'), "cut off"),
        (" ", "no text"),
    ],
)
def test_url_failure_is_clear_and_quotes_nothing(reply: Reply, message: str) -> None:
    with serve_replies(reply) as server, pytest.raises(CortexError, match=message) as failure:
        ask(choose(learn_url=f"{server.url}?key=zebra", learn_key="zebra"))

    assert "zebra" not in str(failure.value)
    assert len(server.requests) == 1


@pytest.mark.parametrize(
    ("sentence", "tokens"),
    [
        ("मुझे हिंदी में किताबें पढ़ना पसंद है।", 9),
        ("আমি বাংলায় বই পড়তে ভালোবাসি।", 8),
        ("எனக்கு தமிழில் புத்தகங்கள் படிக்க பிடிக்கும்.", 11),
        ("I like to read books, in English.", 8),
    ],
)
def test_complete_prompt_is_accepted_in_any_script(sentence: str, tokens: int) -> None:
    with serve_replies(report_tokens(40 * tokens, "fp_ollama")) as server:
        assert asyncio.run(choose(via=server.url).ask(f"{sentence} " * 40)) == "{}"


@pytest.mark.parametrize("tokens", [3, 2_048])
def test_odd_token_count_alone_discards_no_reply(tokens: int) -> None:
    with serve_replies(report_tokens(tokens)) as server:
        assert ask(choose(via=server.url)) == "{}"


def test_truncation_is_noticed_behind_a_gateway() -> None:
    with serve_replies(report_tokens(2_048)) as server, pytest.raises(CortexError, match="only part of the request"):
        asyncio.run(choose(via=server.url).ask(2 * PROMPT))


def test_silent_url_times_out() -> None:
    over = threading.Event()
    with serve_replies(lambda _: str(over.wait(60))) as server:
        with pytest.raises(Unavailable, match=r"learn\.timeout_seconds"):
            ask(choose(via=server.url, learn_timeout_seconds=1))
        over.set()


@pytest.mark.parametrize("via", ["", "cursor", "ann:zebra@localhost", "http://ann:zebra@localhost", "file:///zebra"])
def test_invalid_choice_is_refused(via: str) -> None:
    with pytest.raises(Invalid) as failure:
        choose(via=via)

    assert "zebra" not in str(failure.value)


def test_url_needs_a_model_name() -> None:
    with pytest.raises(Invalid, match=r"set learn\.model"):
        choose(via="http://localhost/v1", learn_model=None)


@pytest.mark.parametrize("key", ["url", "model", "key"])
def test_repository_cannot_choose_the_model(project: Path, key: str) -> None:
    Path(".env").write_text(f"CORTEX_LEARN_{key.upper()}=http://localhost/v1\n")
    assert getattr(settings.load(), f"learn_{key}") is None

    (project / ".cortex.toml").write_text(f'learn.{key} = "http://localhost/v1"\n')
    with pytest.raises(Invalid, match="a repository cannot set"):
        choose()


def test_function_may_be_synchronous_or_asynchronous() -> None:
    async def shout(prompt: str) -> str:
        return prompt.upper()

    assert PROMPT.upper() == ask(FunctionModel(shout))
    assert PROMPT.upper() == ask(FunctionModel(lambda prompt: asyncio.run(shout(prompt))))


@pytest.mark.parametrize(
    ("function", "message"),
    [(float, "raised ValueError"), (len, "no text"), ("zebra", "not a function"), (lambda _: next(iter(())), "raised")],
)
def test_function_failure_quotes_nothing(function: Any, message: str) -> None:
    with pytest.raises(CortexError, match=message) as failure:
        ask(FunctionModel(function))

    assert "zebra" not in str(failure.value)


@needs_shell
def test_transcript_goes_to_another_client_only_by_choice(tmp_path: Path) -> None:
    write_program(tmp_path / "bin/codex")
    write_program(tmp_path / "bin/gemini")

    with pytest.raises(Unavailable, match="cannot find `claude`"):
        choose("claude-code")
    with pytest.raises(Unavailable, match="cannot run Gemini CLI"):
        choose("gemini")
    assert choose("gemini", via="codex").recipient == "codex"
    assert choose(None).recipient == "codex"


@needs_shell
def test_program_in_the_repository_never_runs(tmp_path: Path, project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("claude", "node"):
        write_program(project / "tools" / name, "exit 1")
    (tmp_path / "links").mkdir()
    (tmp_path / "links/claude").symlink_to(project / "tools/claude")
    write_program(tmp_path / "bin/claude", "node")
    write_program(tmp_path / "bin/node")
    monkeypatch.setenv("PATH", f"../tools:{project}/tools:{tmp_path}/links:{tmp_path}/bin")

    assert ask(choose()) == "{}"


@needs_shell
def test_client_reads_stdin_in_an_empty_folder(tmp_path: Path) -> None:
    write_program(tmp_path / "bin/claude", f"(pwd; ls -A; cat) > '{tmp_path}/seen'; {ANSWER}")

    ask(choose())

    folder, *rest = (tmp_path / "seen").read_text().splitlines()
    assert rest == [PROMPT]
    assert not Path(folder).exists()


@needs_shell
@pytest.mark.parametrize(
    ("client", "script", "message"),
    [
        ("claude-code", "cat >&2; exit 3", "exit code 3"),
        ("claude-code", "head -c 9000000 /dev/zero; sleep 600", "more than 8 MiB"),
        ("claude-code", "missing-interpreter", "cannot start"),
        ("claude-code", "echo 'error: unknown option' >&2; exit 1", "cannot turn off"),
        ("claude-code", f"""echo '{{"type": "system", "tools": ["Bash"]}}'; {ANSWER}""", "cannot turn off"),
        ("codex", "echo 'error: unrecognized subcommand' >&2; exit 2", "cannot turn off"),
        ("codex", "echo zebra", "cannot turn off"),
    ],
)
def test_program_failure_is_clear_and_quotes_nothing(tmp_path: Path, client: str, script: str, message: str) -> None:
    write_program(tmp_path / "bin" / client.removesuffix("-code"), script)

    with pytest.raises(CortexError, match=message) as failure:
        ask(choose(client))

    assert "zebra" not in str(failure.value)


@needs_shell
def test_silent_client_times_out(tmp_path: Path) -> None:
    write_program(tmp_path / "bin/claude", "sleep 600")

    with pytest.raises(TimedOut, match="Claude Code did not reply within 1 s"):
        ask(choose(learn_timeout_seconds=1))


@needs_shell
def test_client_and_its_children_end_when_cortex_is_killed(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "alive")
    write_program(tmp_path / "bin/claude", f"(sleep 60; echo survived) > '{tmp_path}/alive' & wait")
    script = (
        "import asyncio; from cortex import settings; from cortex.sessions.learning.models.choosing import choose_model;"
        "asyncio.run(choose_model(settings.load(), 'claude-code').ask('Hello'))"
    )

    with subprocess.Popen([sys.executable, "-c", script]) as cortex, (tmp_path / "alive").open() as alive:
        cortex.kill()
        assert alive.read() == ""
