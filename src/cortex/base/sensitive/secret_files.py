"""Detection of secrets files, which are never copied into the workspace database or the index."""

import fnmatch
import re
from functools import cache

_NAMES = (
    *(
        ".env",
        ".env.*",
        ".env-*",
        "*.env",
        ".envrc",
        ".dev.vars",
        "*.tfvars",
        "*.tfvars.json",
        "*.tfstate",
        "*.tfstate.backup",
    ),
    *("*.pem", "*.key", "*.p8", "*.p12", "*.pfx", "*.ppk", "*.jks", "*.keystore", "*.kdbx", "*.secret"),
    *("id_rsa", "id_dsa", "id_ecdsa", "id_ed25519", "kubeconfig", "client_secret*.json", "service?account*.json"),
    *(".netrc", "_netrc", ".npmrc", ".pypirc", ".pgpass", ".htpasswd", ".git-credentials", ".docker/config.json"),
    *(
        stem + ending
        for stem in ("secret", "secrets", ".secrets", "credentials", ".credentials")
        for ending in ("", ".json", ".yaml", ".yml", ".toml", ".ini", ".txt", ".properties")
    ),
)
_BACKUP_ENDING = re.compile(r"(~|\.bak|\.old|\.orig)\Z")
_TEMPLATE_ENDINGS = (".example", ".sample", ".template", ".dist")
# Matches a private key file of any name, or a service account's JSON, but not source code that quotes a key.
_KEY_FILE = re.compile(rb'(?:\A\s*|"private_key":\s*")-----BEGIN [A-Z ]*PRIVATE KEY')
_SEARCHED_BYTES = 1_024


@cache
def _compile_names() -> re.Pattern[str]:
    """Compile the pattern on first use, because hooks import this module and rarely need it."""
    return re.compile("|".join(map(fnmatch.translate, _NAMES)))


def mask_hash(blob: str | None) -> str | None:
    """Replace a hidden file's hash with zeros, since the hash could be used to guess a short password."""
    return blob and "0" * len(blob)


def is_secret_file(path: str, content: bytes = b"") -> bool:
    parts = _BACKUP_ENDING.sub("", path.lower()).split("/")
    is_named = _compile_names().match(parts[-1]) or "/".join(parts[-2:]) in _NAMES
    return bool((is_named and not parts[-1].endswith(_TEMPLATE_ENDINGS)) or _KEY_FILE.search(content[:_SEARCHED_BYTES]))
