"""Fake credentials in each service's documented format, and texts without any. Run it to print detection rates.

The credentials are assembled at run time, so that secret scanners do not flag this file.
"""

import json
import random
import string
import sys
import sysconfig
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import quote

from cortex.base.sensitive import credentials

LETTERS = string.ascii_letters + string.digits
URL_SAFE = LETTERS + "-_"
BASE64 = LETTERS + "+/"
HEX = "0123456789abcdef"
CAPITALS = string.ascii_uppercase + "234567"
PRINTED = LETTERS + string.punctuation
# The characters that password generators such as Bitwarden use.
TYPED = LETTERS + "!@#$%^&*"

CredentialFormat = Callable[["Maker"], str]


class Maker(random.Random):
    """A seeded generator of random strings."""

    def draw_chars(self, chars: str, count: int) -> str:
        return "".join(self.choices(chars, k=count))


# The secret formats that each service documents.
SERVICES: dict[str, tuple[CredentialFormat, ...]] = {
    "AWS": (
        lambda r: f"AK{'IA'}{r.draw_chars(CAPITALS, 16)}",
        lambda r: f"aws_secret_access_key = {r.draw_chars(BASE64, 40)}",
    ),
    "Azure": (
        lambda r: f"AccountName=acme;Account{'Key'}={r.draw_chars(BASE64, 86)}==",
        lambda r: f"{r.draw_chars(LETTERS, 3)}8{'Q~'}{r.draw_chars(URL_SAFE, 34)}",
    ),
    "Google Cloud": (
        lambda r: f"AI{'za'}{r.draw_chars(URL_SAFE, 35)}",
        lambda r: (
            f"-----BEGIN PRIVATE {'KEY'}-----\n{r.draw_chars(BASE64, 64)}\n{r.draw_chars(BASE64, 64)}\n-----END PRIVATE {'KEY'}-----"
        ),
    ),
    "GitHub": (
        lambda r: f"gh{r.choice('pousr')}{'_'}{r.draw_chars(LETTERS, 36)}",
        lambda r: f"github{'_pat_'}{r.draw_chars(LETTERS, 22)}_{r.draw_chars(LETTERS, 59)}",
    ),
    "GitLab": (lambda r: f"gl{'pat-'}{r.draw_chars(URL_SAFE, 20)}",),
    "Slack": (
        lambda r: (
            f"xo{'xb-'}{r.draw_chars('123456789', 12)}-{r.draw_chars('123456789', 13)}-{r.draw_chars(LETTERS, 24)}"
        ),
        lambda r: (
            f"https://hooks.{'slack'}.com/services/T{r.draw_chars(CAPITALS, 8)}/B{r.draw_chars(CAPITALS, 8)}/{r.draw_chars(LETTERS, 24)}"
        ),
    ),
    "Discord": (lambda r: f"M{r.draw_chars(LETTERS, 25)}.{r.draw_chars(URL_SAFE, 6)}.{r.draw_chars(URL_SAFE, 38)}",),
    "Telegram": (lambda r: f"{r.draw_chars('123456789', 10)}:A{'A'}{r.draw_chars(URL_SAFE, 33)}",),
    "Stripe": (
        lambda r: f"s{'k_live_'}{r.draw_chars(LETTERS, 24)}",
        lambda r: f"wh{'sec_'}{r.draw_chars(LETTERS, 32)}",
    ),
    "OpenAI": (
        lambda r: f"s{'k-proj-'}{r.draw_chars(URL_SAFE, 74)}T3BlbkFJ{r.draw_chars(URL_SAFE, 74)}",
        lambda r: f"s{'k-'}{r.draw_chars(LETTERS, 48)}",
    ),
    "Anthropic": (lambda r: f"s{'k-ant-'}api03-{r.draw_chars(URL_SAFE, 93)}AA",),
    "Hugging Face": (lambda r: f"h{'f_'}{r.draw_chars(string.ascii_letters, 34)}",),
    "npm": (lambda r: f"np{'m_'}{r.draw_chars(LETTERS, 36)}",),
    "PyPI": (lambda r: f"py{'pi-'}AgEIcHlwaS5vcmc{r.draw_chars(URL_SAFE, 150)}",),
    "Docker Hub": (lambda r: f"dc{'kr_pat_'}{r.draw_chars(URL_SAFE, 27)}",),
    "SendGrid": (lambda r: f"S{'G.'}{r.draw_chars(URL_SAFE, 22)}.{r.draw_chars(URL_SAFE, 43)}",),
    "Twilio": (lambda r: f"S{'K'}{r.draw_chars(HEX, 32)}", lambda r: f"TWILIO_AUTH_{'TOKEN'}={r.draw_chars(HEX, 32)}"),
    "Mailgun": (lambda r: f"ke{'y-'}{r.draw_chars(HEX, 32)}",),
    "DigitalOcean": (lambda r: f"do{'p_v1_'}{r.draw_chars(HEX, 64)}",),
    "Cloudflare": (lambda r: f"CLOUDFLARE_API_{'TOKEN'}: {r.draw_chars(URL_SAFE, 40)}",),
    "Django": (
        lambda r: f"SECRET_{'KEY'} = '{r.draw_chars(string.ascii_lowercase + string.digits + '!@#$%^&*(-_=+)', 50)}'",
    ),
    "smaller ones": (
        lambda r: f"pa{'t'}{r.draw_chars(LETTERS, 14)}.{r.draw_chars(HEX, 64)}",
        lambda r: f"fig{'d_'}{r.draw_chars(URL_SAFE, 40)}",
        lambda r: f"pu{'l-'}{r.draw_chars(HEX, 40)}",
        lambda r: f"xkey{'sib-'}{r.draw_chars(HEX, 64)}-{r.draw_chars(LETTERS, 16)}",
        lambda r: f"LT{'AI'}{r.draw_chars(LETTERS, 20)}",
        lambda r: f"op{'s_'}eyJ{r.draw_chars(LETTERS, 300)}",
        lambda r: f"CCI{'PAT_'}{r.draw_chars(LETTERS, 22)}_{r.draw_chars(HEX, 40)}",
        lambda r: f"https://acme.blob.core.windows.net/backups?sp=r&si{'g='}{r.draw_chars(LETTERS, 43)}%3D",
        lambda r: (
            f"https://hooks.{'zapier'}.com/hooks/catch/{r.draw_chars('123456789', 7)}/{r.draw_chars(LETTERS, 7)}/"
        ),
    ),
    "databases": (
        lambda r: f"postgres://app:{quote(r.draw_chars(PRINTED, 12), safe='')}@db.internal:5432/app",
        lambda r: f"mongodb+srv://app:{r.draw_chars(LETTERS, 16)}@cluster0.mongodb.net",
        lambda r: f"redis://default:{r.draw_chars(LETTERS + '!$&*', 12)}@cache.internal/0",
    ),
    "passwords": (
        lambda r: f"DB_{'PASSWORD'}={r.draw_chars(LETTERS, 12)}",
        lambda r: f"the {'password'} of the staging server is {r.draw_chars(LETTERS, 10)}",
    ),
    "passwords in notes and files": (
        lambda r: f"SMTP_{'PASS'}={r.draw_chars(LETTERS, 10)}",
        lambda r: f"DB_{'PASS'}: '{r.draw_chars(LETTERS, 10)}'",
        lambda r: f"{'pass'}: {r.draw_chars(LETTERS, 10)}",
        lambda r: f"**{'Password'}:** {r.draw_chars(LETTERS, 10)}",
        lambda r: f"**{'Password'}**: {r.draw_chars(LETTERS, 10)}",
        lambda r: f"| {'password'} | {r.draw_chars(LETTERS, 10)} |",
        lambda r: f"createdb --user app --{'password'} {r.draw_chars(LETTERS, 10)}",
        lambda r: f"<{'password'}>{r.draw_chars(LETTERS, 10)}</{'password'}>",
        lambda r: f"{'Passwort'}: {r.draw_chars(LETTERS, 10)}",
        lambda r: f"{'password'}:\n  {r.draw_chars(LETTERS, 10)}\n",
    ),
    "passwords with symbols": (
        lambda r: f"DB_{'PASSWORD'}={r.draw_chars(TYPED, 12)}",
        lambda r: f"DB_{'PASSWORD'}={json.dumps(r.draw_chars(PRINTED, 16))}",
        lambda r: json.dumps({"user": "app", "password": r.draw_chars(PRINTED, 12)}),
        lambda r: f"the {'password'} of the staging server is {r.draw_chars(TYPED, 10)}",
    ),
}

_CONTEXTS = ("{}", "CI uses {} since May.", "key: {}", "`{}`", '"{}", as Ana said', "export KEY={}")

_SUBJECTS = (
    "Fix a race in {name}: the token was refreshed twice",
    "{name}: rotate the signing key every {number} days",
    "feat({name}): password reset links end after {number} minutes",
    "Merge pull request #{number} from ann/{name}-{number}",
    "Bump {name} from 1.{number}.3 to 1.{number}.4",
    "Read DB_PASSWORD from the environment, not from {name}.toml",
    "Secrets of {name} are in the vault under {name}/prod{number}",
    "The API key of {name} has {number} characters",
    "auth: token = tokens.pop() instead of tokens[{number}]",
    "Hash passwords with argon2id; the old ones were md5",
)
_BODIES = (
    "This reverts commit {sha1}.",
    "(cherry picked from commit {sha1})",
    "Change-Id: I{sha1}",
    "docker: python@sha256:{sha256}",
    "integrity sha512-{sri}==",
    "{name} v1.{number}.0 h1:{go}=",
    "See https://example.org/{name}/issues/{number}#issuecomment-{number}{number}",
    "Co-authored-by: Ann Lee <ann@example.org>\nSigned-off-by: Bo Chen <bo@example.org>",
    "src/{name}/test_{name}_{number}.py::test_that_a_password_of_{number}_characters_is_refused",
    "The id was 550e8400-e29b-41d4-a716-{number}46655440000, of 2026-03-01T09:{number}:00Z.",
    "export PATH=/usr/lib/x86_64-linux-gnu/{name}{number}/bin:$PATH",
)
_NAMES = ("billing", "OAuth2Client", "http2-proxy", "x509", "ledger", "tokenizer", "secrets-operator", "keyring")


def leaks(service: str, count: int = 100) -> Iterator[str]:
    """Yield texts that each contain one credential of a service."""
    generator = Maker(service)
    for number in range(count):
        formats = SERVICES[service]
        yield _CONTEXTS[number % len(_CONTEXTS)].replace("{}", formats[number % len(formats)](generator))


def messages(count: int = 1_000) -> Iterator[str]:
    """Yield harmless commit messages that contain names, versions and hashes, and mention tokens and passwords."""
    generator = Maker("messages")
    for _ in range(count):
        words: dict[str, object] = {
            "name": generator.choice(_NAMES),
            "number": generator.randrange(10, 60),
            "sha1": generator.draw_chars(HEX, 40),
            "sha256": generator.draw_chars(HEX, 64),
            "sri": generator.draw_chars(BASE64, 86),
            "go": generator.draw_chars(BASE64, 43),
        }
        yield "\n\n".join(generator.choice(part).format(**words) for part in (_SUBJECTS, _BODIES, _BODIES))


def sources(pattern: str) -> Iterator[tuple[str, str]]:
    """Yield the path and source of standard library modules, excluding site-packages."""
    library = Path(sysconfig.get_path("stdlib"))
    for path in sorted(library.glob(pattern)):
        if "site-packages" not in path.parts:
            yield str(path.relative_to(library)), path.read_text(errors="replace")


def find_misses(service: str) -> list[str]:
    """Return the texts in which the scanner misses the service's credential."""
    return [text for text in leaks(service) if not credentials.find(text)]


def main() -> None:
    """Print the detection rate for each service, and the false positives."""
    rates = {service: 100 - len(find_misses(service)) for service in SERVICES}
    for service, percent in rates.items():
        print(f"{service:22} {percent} of 100 found")
    print(f"all services: {sum(rates.values()) / len(rates):.1f}%")
    alarms = [text for text in messages() if credentials.find(text)]
    print(f"commit messages: {len(alarms)} of 1000 taken for a secret")
    matches_by_path = {path: credentials.find(text) for path, text in sources("**/*.py")}
    false_positives = [path for path, matches in matches_by_path.items() if matches]
    print(f"standard library: {len(false_positives)} of {len(matches_by_path)} files: {' '.join(false_positives)}")


if __name__ == "__main__":
    sys.exit(main())
