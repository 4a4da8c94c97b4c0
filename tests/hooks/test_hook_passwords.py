"""A password mentioned in a prompt is not stored, but the session is still saved."""

from tests.hooks.homes import Home

PROMPTS = (
    "Log in with user admin and password Tr0ub4dor and fix the parser",
    "数据库密码是Tr0ub4dor，请修复",
    "Use Server=db;Uid=sa;Pwd=Tr0ub4dor; to test it",
    "Try the password\nTr0ub4dor",
)


def test_passwords_in_prompts_and_in_the_answer_are_not_kept(home: Home) -> None:
    edit = {"type": "tool_use", "name": "Edit", "input": {"file_path": "parser.py"}}
    answer = {"type": "text", "text": "Fixed. Das Passwort lautet Tr0ub4dor."}
    lines = [{"type": "user", "message": {"role": "user", "content": prompt}} for prompt in PROMPTS]
    transcript = home.transcript(
        *lines, {"type": "assistant", "message": {"role": "assistant", "content": [edit, answer]}}
    )

    home.hook("claude-code", "SessionEnd", session_id="1", transcript_path=transcript)

    (episode,) = home.episodes()
    assert "Fixed." in episode.content
    assert "Tr0ub4dor" not in str(episode.meta)
    assert "Tr0ub4dor" not in episode.content
