"""Passwords in sentences and connection strings are matched in full; mere mentions and encoded identifiers pass."""

import base64

import pytest
from credential_corpus import LETTERS, Maker
from password_examples import CONNECTION_STRINGS, PASSWORDS, SENTENCES, TALK

from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact


def list_leaks(forms: list[str], password: str) -> list[str]:
    """The texts of which redaction leaves a part of the password, or anything that a store would refuse."""
    texts = [form.replace("{}", password) for form in forms]
    cleaned = [redact(text, credentials.find(text)) for text in texts]
    return [text for text in cleaned if password[:6] in text or password[-3:] in text or credentials.find(text)]


@pytest.mark.parametrize("password", PASSWORDS)
def test_password_in_a_sentence_is_redacted_in_every_language(password: str) -> None:
    assert list_leaks(SENTENCES, password) == []


@pytest.mark.parametrize("password", ["swordfish", "84629173", "xK9#mQ2$vL", "Tr0ub4dor&3"])
def test_password_in_a_connection_string_is_redacted(password: str) -> None:
    assert list_leaks(CONNECTION_STRINGS, password) == []


@pytest.mark.parametrize(
    ("form", "password"),
    [
        ("Use user admin and password {}.", "swordfish"),
        ("Log in with user ana and password {}", "swordfish"),
        ('The passphrase is "{}"', "purple monkey dishwasher"),
        ("The password of the NAS is {}", "purple-monkey-dishwasher"),
        ("the password is {}", "swordfish"),
        ("pw: {}", "letmein"),
        ("密码是{}", "qwerty"),
        ("the password is {}", "blueFalcon7"),
        ("the password is {}", "Xk9/mQ2+vL"),
        ("username: bob, password: {}", "correcthorse"),
        ("The admin password, {}, must be rotated", "Zx81!kkq"),
        ("redis-cli -a {} ping", "Xk93pq2zz"),
        ("Das Kennwort ist „{}", "Sommer2024"),  # codespell:ignore
        ("密码是{}", "846291"),
        ("Пароль: {}", "Весна2024"),
        ("postgres://app:{}@db/shop", "p@ss9Xw"),
        ("postgres://app:{}@db/shop", "ab/c9?Xw"),
    ],
)
def test_any_password_is_found_in_unambiguous_context(form: str, password: str) -> None:
    assert list_leaks([form], password) == []


def test_talk_of_passwords_passes() -> None:
    assert [text for text in TALK if credentials.find(text)] == []


def test_identifiers_in_base64_pass() -> None:
    names = [
        "gid://shop/ProductVariant/4412907",
        "billing-service-production\n",
        "orders?after=17>>>~id",
        "订单编号-2026-上海",
    ]
    data = [
        *(name.encode() for name in names),
        "BillingService2026".encode("utf-16-le"),
        b"cursor:v2:\x91\xce\x07\xf3\x9a\x11\xe2\x80",
    ]
    encoded = [encode(each).decode() for each in data for encode in (base64.b64encode, base64.urlsafe_b64encode)]
    forms = ["The id is {}", "GET /v1/orders/{}/items", "order_{}", "next_page_token={}"]
    texts = [form.format(each) for form in forms for each in [*encoded, "PRRC_kwDOAb3xZs5Qm7Tz9Kd2"]]

    assert [text for text in texts if credentials.find(text)] == []


def test_base64_and_labels_hide_no_credential() -> None:
    login = base64.b64encode(b"admin:tr0ub4dor-2026").decode()
    random = Maker(3).draw_chars(LETTERS, 40)
    texts = [f"Authorization: Basic {login}", f"password: {login}", f"session id: {random}", f"page_token={random}"]

    assert [text for text in texts if not credentials.find(text)] == []
    assert credentials.find(f"request id: {random}") == ()


# Where the time grew with the square of the length, each would take minutes.
@pytest.mark.parametrize("part", ["密码", "pw a ", 'pw "', "login a/", "pwd=a;", "://a:b@@", " a:bbb@"])
def test_a_password_is_found_behind_a_long_run_of_one_pattern(part: str) -> None:
    text = part * (50_000 // len(part)) + "\npw hunter2"

    assert len(text) == credentials.find(text)[-1].end


KEY = "9f86d081884c7d65" + "9a2feaa0c55ad015"
KEY_SENTENCES = [
    *(
        "密钥：{}",
        "密钥是{}。",
        "Token 的值是 {}",
        "API key：{}",
        "AppSecret：{}",
        "APIキーは{}です",
        "토큰은 {}입니다",
    ),
    *("токен: {}", "Токен для стейджинга: {}", "токен бота: {}", "ключ API — {}", "секретный ключ: {}"),
    *(
        "der Token ist {}",
        "Der API-Schlüssel lautet {}.",
        "de API-sleutel is {}",
        "klucz API to {}",
    ),  # codespell:ignore
    *("el token es {}", "le jeton est « {} »", "a chave da API é {}", "la chiave API è {}", "API anahtarı: {}"),
    *("kunci API adalah {}", "token là {}", "टोकन {} है", "مفتاح API هو {}", "توکن: {}", "โทเค็นคือ {}"),
]


@pytest.mark.parametrize("form", KEY_SENTENCES)
@pytest.mark.parametrize("key", [KEY, "Zx81kkQ7pL3mW9vB"])
def test_key_is_redacted_in_every_language(form: str, key: str) -> None:
    text = form.format(key)

    assert redact(text, credentials.find_recognisable(text)) == form.format("[secret removed]")


@pytest.mark.parametrize(
    ("form", "password"),
    [
        ("密码是{}", "春天2024"),
        ("密码是“{}”", "芝麻开门"),
        ("密码：{}。", "我爱北京520"),
        ("비밀번호는 {}입니다", "사랑해1234"),
    ],
)
def test_password_in_an_unspaced_script_is_redacted(form: str, password: str) -> None:
    text = form.format(password)

    assert redact(text, credentials.find(text)) == form.format("[password removed]")


@pytest.mark.parametrize(
    "text",
    [
        "| Build | PASS | **PASS** |",
        "| Build | pass | 1m32s0 |",
        "| PASS | test_a1b2 |",
        "--- PASS: TestParse2Args (0.00s)",
        "| Password | **Required** |",
        '密码："请输入密码"',
        "密码是长度128位",
        f"ключ: {KEY}",
        "token = load2FromV3Store4X(path)",
    ],
)
def test_result_or_description_is_no_credential(text: str) -> None:
    assert credentials.find(text) == ()


@pytest.mark.parametrize("form", ["| pass | {} |", "| db | DB_PASS | {} |", "PASS: {}"])
def test_pass_is_still_a_label(form: str) -> None:
    assert list_leaks([form], "Zx81kkq7") == []
