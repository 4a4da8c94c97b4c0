"""Masking one secret can change how another is judged. A masked text must still be clean."""

import random

import pytest

import cortex
from cortex.base.sensitive import credentials, match
from cortex.base.sensitive.match import Match, redact
from cortex.base.sensitive.secret_text import SessionSecrets, remove_sensitive
from cortex.integrations.frameworks.secret_values import replace_secrets

LOGIN = 'curl -d "user=kim&password=tulip" localhost\n'
FORMS = (
    *("user=kim&password={}", "Server=db;Pwd={};", "host={} password=", "password={}", "user={}&", 'password: "{}"'),
    *("postgres://kim:{}@db/app", "kim:{}@db:5432", "kim:{}@tcp(db)", "curl -u kim:{}", "mysql -p{}", "--password {}"),
    *("my password is {}", "the login is admin / {}", "{} is the password", "API_KEY={}", "Bearer {}", "token {}"),
    *(
        "IDENTIFIED BY '{}'",
        "<password>{}</password>",
        "| secret | {} |",
        "DB_PASS={}",
        "{}",
        "for kim@mail.org",
        "or {}",
    ),
)
VALUES = (
    *("tulip", "kim", "hunter22", "Tr0ub4dor&3", "correct-horse-battery", "${PASSWORD}", "p@ss:w0rd!", "postgres"),
    *(
        "ghp_" + "aB3dE5gH7jK9mN1pQ2rS4tU6vW8xY0zC1dF3",
        "AKIA" + "Q3EGRW7XK2MZP5TN",
        "q8Zr2LmX9vTb4KcW7nYd1HsF6gJp3AeU5oRi0BxN",
    ),
)
SEPARATORS = (" ", "\n", "&", ";", ", ", ". ", "", '"', " and ")


def write_texts(seed, count):
    chosen = random.Random(seed)
    for _ in range(count):
        forms = chosen.choices(FORMS, k=chosen.randint(2, 6))
        yield "".join(form.format(chosen.choice(VALUES)) + chosen.choice(SEPARATORS) for form in forms)


@pytest.mark.parametrize("lines", [2, 200])
def test_add_masks_a_password_that_is_repeated(tmp_path, lines):
    with cortex.open(tmp_path / "chat.db", home=tmp_path, embedder_kind="none") as memory:
        (fact,) = memory.for_user("ana").add(("assistant", LOGIN * lines)).facts

    assert fact.content.strip() == "assistant: " + (LOGIN.replace("tulip", "[password removed]") * lines).strip()


def test_a_note_is_no_label():
    text = "postgres://kim:hunter2x9@db is PostgreSQL16, not MySQL"

    assert redact(text, credentials.find(text)) == text.replace("hunter2x9", "[password in a URL removed]")


def test_a_password_that_equals_its_user_is_a_default():
    assert credentials.find("user=tulip password=tulip host=db\n" * 2) == ()


def test_add_accepts_any_mix_of_secrets(tmp_path):
    with cortex.open(tmp_path / "chat.db", home=tmp_path, embedder_kind="none") as memory:
        facts = memory.for_user("ana").add(list(write_texts(seed=1, count=1_000))).facts

    assert [fact.content for fact in facts if credentials.find_recognisable(fact.content)] == []


@pytest.mark.parametrize(
    ("mask", "find"),
    [
        (lambda text: redact(text, credentials.find(text)), credentials.find),
        (lambda text: SessionSecrets().collect(text), credentials.find),
        (remove_sensitive, credentials.find),
        (lambda text: replace_secrets(text, SessionSecrets()), credentials.find_recognisable),
    ],
    ids=["redact", "prompt", "transcript", "adapter"],
)
def test_a_masked_text_has_no_secret(mask, find):
    assert [text for text in write_texts(seed=2, count=1_000) if find(mask(text))] == []


def test_overlapping_secrets_are_masked_together():
    assert match.remove_overlaps([Match("key", 4, 9), Match("password", 0, 6)]) == (Match("password", 0, 9),)


def test_an_endless_chain_of_secrets_is_masked_to_the_end():
    def find_first(text):
        return (Match("key", text.index("#"), text.index("#") + 1),) if "#" in text else ()

    text = "keys: " + "# " * 100

    assert redact(text, match.find_exhaustively(text, find_first)) == "keys: [key removed]"
