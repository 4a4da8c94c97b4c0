"""Detection of credentials in text."""

import pytest
from credential_corpus import BASE64, HEX, LETTERS, SERVICES, Maker, find_misses, leaks, messages, sources
from scan_time import assert_linear_time

from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import describe_place, redact

made = Maker(1)


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("GitHub token", f"CI pushes with gh{'p_'}{made.draw_chars(LETTERS, 36)} since May"),
        ("password", "the password of the staging database is hunter2"),
        ("password", "The password was changed to hunter2."),
        ("password", 'config = {"password": "tr0ub4dor"}'),
        ("password", "DB_PASSWORD=tr0ub4dor"),
        ("password", 'DB_PASSWORD="aZ9$kd!x2Q"'),
        ("password", '{"password": "a;Z9,kd(x2Q", "user": "app"}'),
        ("password", "DB_PASSWORD=token$T9x!q2"),
        ("password", "the password of the shop is my!Secret4u$Bx"),
        ("password", "the password is MySecret123!"),
        ("password", "password: Summer-Secret-2024"),
        ("password in a URL", "the shop opens postgres://app:prodsecret9174@db.internal/shop"),
        ("password", "http://shop.internal/login?password=tr0ub4dor&next=/a"),
        ("password", "login(password=tr0ub4dor)||fail()"),
        ("password", "password=aK3)x9!Lm2"),
        ("secret", f"client:secret: {made.draw_chars(LETTERS, 20)}"),
        ("secret", f"account 123:secret: {made.draw_chars(LETTERS, 20)}"),
        ("secret", f"app:secret:{made.draw_chars(LETTERS, 20)}"),
        ("secret", f"secretsmanager: {made.draw_chars(LETTERS, 20)}"),
        ("password", "curl -s -u admin:tr0ub4dor https://ci.internal/job"),
        ("password", "mysql -u root -ptr0ub4dor shop"),
        ("password", "sshpass -p tr0ub4dor ssh ann@db"),
        ("password", "createuser --admin-password tr0ub4dor --host db"),
        ("password", "<db.password>tr0ub4dor</db.password>"),
        ("password", "| host | db |\n| DB password | `tr0ub4dor` |"),
        ("password", "**Passwort:**\n\n    tr0ub4dor"),
        ("password", "machine api.internal login ann password tr0ub4dor"),
        ("password", "the shop opens app:tr0ub4dor@tcp(db:3306)/shop"),
        ("secret", f"auth_token: {made.draw_chars(HEX, 32)}"),
        ("secret", f"staging takes the token {made.draw_chars(HEX, 32)}"),
        ("secret", f"curl -H 'Authorization: Bearer {made.draw_chars(LETTERS, 20)}'"),
        ("password in a URL", f"the queue is at amqp://app:{made.draw_chars(LETTERS, 9)}@queue.internal:5672"),
        ("password in a URL", "the cache is at redis://default:Pa$$w0rd9@cache.internal/0"),
        ("password in a URL", "the shop opens postgres://app:my%40pass1@db.internal/shop"),
        ("random string", f"the staging key {made.draw_chars(LETTERS, 40)} still works"),
        ("random string", f'{{"u":"https://api.internal/v1","k":"{made.draw_chars(LETTERS, 40)}"}}'),
        (
            "private key",
            f"-----BEGIN RSA {'PRIVATE'} KEY-----\n{made.draw_chars(BASE64, 64)}\n-----END RSA {'PRIVATE'} KEY-----",
        ),
    ],
)
def test_a_credential_is_found_with_its_kind(kind: str, text: str) -> None:
    assert [found.kind for found in credentials.find(text)] == [kind]


@pytest.mark.parametrize(
    "text",
    [
        "The password is in the vault under billing/db1, never in a fact",
        "The token was sent to ann2026@example.org",
        "password = getpass.getpass()",
        'password = config["db2"]; password=kwargs2[0]; password = $this->pass1; password: &cfg.Pass1',
        """password: {{vault_db2}}, password="#{db_pass1}", password = '%(pass1)s', password=%DB_PASS1%""",
        "postgres://app:${PASS1}@db, postgres://$USER1:$PASS1@db, postgres://app:{pass1}@db, postgres://app:****@db",
        "curl -u $USER:$PASSWORD2 https://ci.internal; docker run -u node:node20 app",
        "mysql -u root -p shop2026; mysql --port 3306 -h db2.internal",
        "tokens are signed with ed25519, and the password hash is argon2id",
        "the password has 12 characters, and the secret is 30days old",
        "commit 3f786850e387550fdab836ed7e6dc881de23001b fixed src/cortex/memory/recall.py",
        "550e8400-e29b-41d4-a716-446655440000 is the id; DB_PASSWORD=${DB_PASSWORD} is set by the shell",
        "see https://docs.example.org/document/d/1BxiMVs0XRA5nFMdKvBdBZjgmUUqptlbs74OgVE2upms/edit",
        f"the fingerprint is SHA256:{made.draw_chars(BASE64, 43)}, the image sha512-{made.draw_chars(BASE64, 86)}==",
        f"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAA{made.draw_chars(BASE64, 44)} ann@laptop",
        "all tests pass now on python3Beta; the first pass: 12 files; pass_context = jinja2.pass_context",
        "if password:\n    check2Factors(password)\nelse:\n    return None",
        "the password:\n  Ana2 keeps it\nDB_PASSWORD=\nDB_HOST=db1.internal\n",
        "| password | $DB_PASSWORD1 |\n| password | in 1Password, under billing |\ngrep password | sort -k2Nr",
        'git clone https://<user>:<pass>@<host1>; <input type="password"> asks for it; --password-file /run/db1Pass',
        "İstanbul: the password is asked for",
        "http://localhost/login?user=demo&password=example&next=/a&x=1 or ?user=x&password=secret&token=abc&mode=1&x=2",
        "login(password=token)||fail(); app(passphrase=SECRET).call(ShowAdmin()))]",
        "DB_PASSWORD=my_secret_value1; password: your-password-123; password = 'test_Secret1A'; authKey: 0xC_ukbCerexample",
        "password: arn:aws:secretsmanager:eu-west-1:123456789012:secret:BillingDb-a1B2c3",
        "arn:aws:secretsmanager:us-east-1:ACCOUNT_ID:secret:prod/BillingDb-a1B2c3, arn:aws:secretsmanager:*:*:secret:BillingDb-a1B2c3",
    ],
)
def test_hashes_paths_code_and_talk_of_passwords_pass(text: str) -> None:
    assert credentials.find(text) == ()


@pytest.mark.parametrize("service", SERVICES)
def test_nearly_all_credentials_of_each_kind_are_found(service: str) -> None:
    left = find_misses(service)

    assert len(left) <= 5, left


def test_commit_messages_cause_few_false_positives() -> None:
    alarms = [text for text in messages(1_000) if credentials.find(text)]

    assert len(alarms) <= 10, alarms


def test_standard_library_causes_few_false_positives() -> None:
    taken = {path: credentials.find(text) for path, text in sources("*.py")}

    assert len(taken) > 100
    assert sum(map(bool, taken.values())) / len(taken) <= 0.01, taken


def test_matches_have_positions_and_can_be_redacted() -> None:
    text = "first line\nthe password is hunter2, ask Ana"

    (found,) = credentials.find(text)

    assert describe_place(text, found) == "line 2, character 17"
    assert redact(text, (found,)) == "first line\nthe password is [password removed], ask Ana"


@pytest.mark.timeout(60)
@pytest.mark.parametrize(
    "part",
    [
        "password ",
        "password is ",
        'password="',
        "password:\n",
        "password |",
        "password>",
        "://a:",
        "eyJ-",
        "eyJaaaaaaaaaaa.",
        "a",
        "aB3",
        "curl ",
        "mysql -p",
        ":a@tcp(",
    ],
)
def test_scan_time_is_linear(part: str) -> None:
    assert_linear_time(credentials.find, part)


@pytest.mark.parametrize("service", SERVICES)
def test_redacted_text_contains_no_credentials(service: str) -> None:
    texts = [redact(text, credentials.find(text)) for text in leaks(service)]

    assert [text for text in texts if credentials.find(text)] == []


WALLET = "0x74E20Bd2A1fE0cdbe45b9A1d89cb7e0a45b36376"


@pytest.mark.parametrize("address", [WALLET, WALLET.lower()])
@pytest.mark.parametrize(
    "form",
    [
        "Send the fee to {}.",
        "account: '{}',",
        "token: '{}',",
        "feeToken: '{}', tokenOut: '{}'",
        'TOKEN_ADDRESS="{}"',
        "the token is {}",
        "GET /v1/wallets/{}/balance",
    ],
)
def test_wallet_address_is_public(form: str, address: str) -> None:
    assert credentials.find(form.replace("{}", address)) == ()


@pytest.mark.parametrize(
    "text",
    [
        *(
            form.format(WALLET)
            for form in (
                "password = '{}'",
                "the password is {}",
                "privateKey: '{}'",
                "SIGNER_KEY={}",
                "the key for staging is {}",
                "the staging key {} still works",
                "client_secret: {}",
                "SERVICE_TOKEN={}",
                "github_token={}",
                "X-Vault-Token: {}",
                "https://example.org/v1?token={}",
                "cookie: session={}",
                "accessToken: '{}'",
                "the API token is {}",
                "the access token of the shop is {}",
                "Authorization: Bearer {}",
                "postgres://app:{}@db.internal/shop",
                "sk_{}",
                "{}a",
                "{}/aK3x9Lm2Qz7Rt5Vb8Nw1Yc4Hd",
            )
        ),
        f"api_token={WALLET.lower()}",
        f"privateKey: '0x{made.draw_chars(HEX, 64)}'",
        f"sign with {WALLET}{WALLET[2:26]}",
    ],
)
def test_address_shaped_credential_is_found(text: str) -> None:
    assert credentials.find(text)
