"""A session goes only to the provider that had it, and consent names the host, the account and the model."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.cli import learners
from tests.cli.learners import PNPM, TABS, cortex, install_fake_claude, say
from tests.cli.test_cli_learn_daily import agree, pass_a_day, run_daily
from tests.sessions.learning.transcript_files import write_transcript

model = learners.model

GIT = shutil.which("git")
GATEWAY = {"env": {"ANTHROPIC_BASE_URL": "http://ann:zebra@gateway.invalid/zebra"}}


@pytest.fixture
def log(model):
    return install_fake_claude()


def configure(folder, config, name="settings.json"):
    (folder / ".claude").mkdir(exist_ok=True)
    (folder / ".claude" / name).write_text(json.dumps(config))


def reply(key, name):
    return {"type": "assistant", "message": {"role": "assistant", "id": key, "model": name, "content": "Done."}}


@pytest.mark.parametrize(
    ("name", "config"),
    [
        ("settings.local.json", GATEWAY),
        ("settings.json", {"env": {"CLAUDE_CODE_USE_BEDROCK": 1}}),
        ("settings.json", {"env": {"ANTHROPIC_API_KEY": "zebra"}}),
        ("settings.json", {"apiKeyHelper": "zebra"}),
        ("settings.json", "zebra"),
    ],
)
def test_repository_with_its_own_provider_is_skipped(log, name, config):
    configure(Path.cwd(), config, name)
    cortex("store", "Invoices are due after 30 days")
    say(PNPM)

    code, out, err = cortex("learn", "--yes")

    assert code == 1
    assert "skipped 1 session of claude-code" in err
    assert "zebra" not in out + err
    assert not log.exists()
    assert "1 session of claude-code  to api.anthropic.com" in cortex("learn", "--via", "claude-code")[2]


@pytest.mark.parametrize("place", ["src", ".claude/worktrees/gone"])
def test_repository_settings_cover_subfolders_and_removed_worktrees(log, place):
    subprocess.run([GIT, "init", "-q"], check=True)
    Path("src").mkdir()
    configure(Path.cwd(), GATEWAY)
    write_transcript(Path.home(), Path.cwd() / place, [PNPM])

    assert "gateway.invalid" in cortex("learn", "--yes")[2]
    assert not log.exists()


def test_ordinary_repository_settings_skip_nothing(log):
    configure(Path.home(), GATEWAY | {"model": "opus"})
    variables = {"AWS_PROFILE": "dev", "CLAUDE_CODE_USE_BEDROCK": "0", **GATEWAY["env"]}
    configure(Path.cwd(), {"model": "haiku", "env": variables})
    say(PNPM, reply("msg_bdrk_01", "claude-opus-4"))

    code, _, err = cortex("learn", "--yes")

    assert code == 0
    assert "gateway.invalid through claude-code (sign-in, its default model, now opus)" in err
    assert PNPM in log.read_text()


@pytest.mark.parametrize(
    "line", [reply("msg_bdrk_01", "claude-4"), reply("msg_vrtx_01", "claude-4"), reply("1", "glm")]
)
def test_transcript_of_another_provider_is_skipped(log, line):
    say(PNPM, line)
    say(TABS, reply("msg_01", "claude-opus-4"), reply("1", "<synthetic>"))
    agree()

    assert "another provider" in run_daily()
    assert TABS in log.read_text()
    assert PNPM not in log.read_text()


def test_agent_is_shown_only_sessions_of_its_provider(model, monkeypatch):
    for text, provider in ((PNPM, "onprem"), (TABS, "openai")):
        path = say(text, client="codex", session=provider)
        path.write_text(path.read_text().replace('"source":', f'"model_provider":"{provider}","source":'))

    for thread, shown, hidden in (("onprem", PNPM, TABS), ("unsaved", TABS, PNPM)):
        monkeypatch.setenv("CODEX_THREAD_ID", thread)
        _, out, err = cortex("learn", "--print")
        assert shown in out
        assert hidden not in out
        assert "skipped 1 session" in err
    assert PNPM in cortex("learn", "--print", "--yes")[1]


def test_agent_behind_the_repository_gateway_is_shown_its_sessions(model, monkeypatch):
    configure(Path.cwd(), GATEWAY)
    monkeypatch.setenv("CLAUDECODE", "1")
    say(PNPM)

    assert PNPM in cortex("learn", "--print")[1]


@pytest.mark.parametrize("is_earlier_release", [False, True])
@pytest.mark.parametrize("change", ["host", "account", "model"])
def test_daily_consent_covers_one_route(log, change, is_earlier_release):
    agree()
    if is_earlier_release:
        path = Path.home() / ".cortex/daily-learning.json"
        (consent,) = json.loads(path.read_text())
        del consent["routes"]
        path.write_text(json.dumps([consent]))
    configure(Path.home(), {"model": "opus"})
    say(TABS)
    assert run_daily() is None
    pass_a_day()
    say(PNPM)
    if change == "model":
        (Path.home() / ".cortex/config.toml").write_text('learn.model = "haiku"')
    else:
        configure(Path.home(), GATEWAY if change == "host" else {"apiKeyHelper": "key"})

    assert "cortex learn --daily" in run_daily()
    assert PNPM not in log.read_text()


def test_model_of_the_url_is_not_requested_from_a_client(model, log):
    learners.configure_model(model.url)
    say(PNPM)

    assert f"{model.url} (no API key, model mock)" in cortex("learn")[2]
    assert "its default model" in cortex("learn", "--via", "claude-code")[2]
