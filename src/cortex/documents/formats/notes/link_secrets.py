"""Masking of secrets in the parameters of links, so that one link does not keep a section from being imported.

Only a URL shows exactly where a secret ends. Any other secret stays in the text, and the import refuses that section.
"""

import re
from collections.abc import Iterator

from cortex.base.sensitive import credentials

# The mask keeps links and YAML valid, and the ellipsis marks it as a placeholder for the secret detector.
MASK = "…masked"
NOTICE = f"secrets in links were replaced with {MASK!r}; --allow-secret keeps them"
# A file with more distinct secrets than this is not masked.
IMPORT_MASKED_SECRETS_MAX = 2_000
# A shorter value could occur in other text by chance.
_SECRET_CHARS_MIN = 16

_LINK = re.compile(r"https?://[^\s\"'`<>]++")
_PARAMETER = re.compile(
    r"[?&;#](?P<name>[\w.-]{1,64}+)=(?P<value>[\w%.~+/=-]++)(?=[&#)\],|]|[;:!?*]*+\Z|[^ -~])", re.ASCII
)
# People leave `&`, `#` and brackets unescaped in passwords.
_PASSWORD_NAME = re.compile(r"pass|pwd", re.IGNORECASE)
_SECRET_RUN = rf"[\w+/-]{{{_SECRET_CHARS_MIN}}}"
# A mask that replaced only a part of a longer value, such as `ID|SECRET`.
_PARTIAL_MASK = re.compile(rf"{MASK}(?:[^\W_]|[.:,|]?{_SECRET_RUN})|{_SECRET_RUN}(?<!/)[.:|]?{MASK}", re.ASCII)


def mask_links(text: str) -> str:
    """Replace the secrets of a document's links, also where the text repeats them."""
    secrets = {secret for link in set(_LINK.findall(text)) for secret in _find_secrets(link)}
    if not secrets or len(secrets) > IMPORT_MASKED_SECRETS_MAX:
        return text
    masked = text
    for secret in sorted(secrets, key=lambda secret: (-len(secret), secret)):
        masked = masked.replace(secret, MASK)
    # The import would take the rest of a partly masked secret for a placeholder, and store it.
    return text if _PARTIAL_MASK.search(masked) else masked


def _find_secrets(link: str) -> Iterator[str]:
    parameters = [each for each in _PARAMETER.finditer(link) if not _PASSWORD_NAME.search(each["name"])]
    secrets = [each for each in parameters if credentials.find(f"https://host/?{each['name']}={each['value']}")]
    if not secrets:
        return
    # The signature of a signed link grants the access, although only its key's id is recognizable.
    secrets += [each for each in parameters if each["name"].lower().endswith(("sig", "signature"))]
    values = (each["value"].rstrip(".=") for each in secrets)
    yield from (value for value in values if len(value) >= _SECRET_CHARS_MIN)
