"""Syntax that announces a password counts, whatever the value looks like."""

import pytest

import cortex
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact

QUOTED = [
    "CREATE ROLE report LOGIN PASSWORD '@@'",
    "alter user report with encrypted password '@@';",
    "create role report\n  nosuperuser\n  password E'@@'",
    "CREATE LOGIN report WITH PASSWORD = N'@@'",
    "CREATE USER 'report'@'%' IDENTIFIED WITH caching_sha2_password BY '@@'",
    "SET PASSWORD FOR 'report'@'%' = '@@'",
    'db.createUser({user: "report", pwd: "@@"})',
    '{"dbPassword": "@@"}',
    r'curl -d "{\"password\":\"@@\"}"',
    "connect(user='report', password='@@')",
    "user.set_password('@@')",
    "<password>@@</password>",
    "sshpass -p '@@' ssh report@db",
    'export DB_PASS="@@"',
    "define('DB_PASSWORD', '@@');",
    "smtp.login('report', '@@')",
    "requests.get(url, auth=('report', '@@'))",
    "ConvertTo-SecureString '@@' -AsPlainText",
]
UNQUOTED = [
    "keytool -list -storepass @@ -keypass @@",
    "kubectl create secret generic db --from-literal=password=@@",
    "rabbitmqctl add_user report @@",
    "net user report @@ /add",
    "ACL SETUSER report on >@@",
    "- name: DB_PASSWORD\n  value: @@",
    "CREATE USER report IDENTIFIED BY @@;",
    "Run PGPASSWORD=@@ psql",
    "mysql -u report -p@@ shop",
    "redis-cli -a @@ ping",
    "curl -u report:@@ localhost",
    "docker login -u report -p @@",
    "tool --password=@@ run",
    "tool --user report --password @@ run",
    "Run `tool --password @@`",
    "db:\n  password: @@\n  port: 5432",
    "spring.datasource.password=@@",
    "requirepass @@",
    "machine db login report password @@",
    "htpasswd -b users report @@",
    "echo 'report:@@' | chpasswd",
    "report:@@@tcp(db:3306)/shop",
]


@pytest.mark.parametrize(
    ("password", "forms"),
    [
        ("maple-harbor-violin", QUOTED + UNQUOTED),
        ("marmalade", QUOTED + UNQUOTED),
        ("maple harbor violin", QUOTED),
        ("maple-secret-violin", QUOTED + UNQUOTED),
    ],
)
def test_an_announced_password_is_redacted(password, forms):
    for form in forms:
        text = form.replace("@@", password)

        cleaned = redact(text, credentials.find(text))

        assert password[:5] not in cleaned
        assert password[-5:] not in cleaned
        assert not credentials.find(cleaned)


@pytest.mark.parametrize("value", ["$DB_PASSWORD", "${PW}", "<password>", "your-password", "********", "postgres"])
def test_a_placeholder_passes(value):
    texts = [form.replace("@@", value) for form in QUOTED + UNQUOTED]

    assert [text for text in texts if credentials.find(text)] == []


@pytest.mark.parametrize(
    "text",
    [
        "The --password option is deprecated.",
        "password: string",
        "export BACKUP_PASSPHRASE='choose a long passphrase'",
        "connect(password=entered)",
        "Rows are identified by 'name'.",
        "mysql -h db -P3306 -p shop",
        'print("Password: ", prompt, "again")',
    ],
)
def test_code_and_prose_about_passwords_pass(text):
    assert not credentials.find(text)


def test_a_fact_with_a_password_of_words_is_refused(tmp_path):
    with cortex.open(tmp_path / "memory.db") as memory, pytest.raises(cortex.CortexError, match="password"):
        memory.store("CREATE ROLE report LOGIN PASSWORD 'maple-harbor-violin'")
