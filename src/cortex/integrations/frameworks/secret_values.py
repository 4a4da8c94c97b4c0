"""Detection and replacement of secrets in an application's JSON values."""

import json
import re
from typing import Any

from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import Match, describe_place
from cortex.base.sensitive.secret_text import SessionSecrets
from cortex.errors import Sensitive
from cortex.memory.items import json_text

# The fields of model protocols that must be sent back unchanged.
_OPAQUE_FIELD = re.compile(r"(?:.*_)?(?:id|signature|encrypted_content)|provider_data")
# The provider fetches these on every turn, so a masked signature would fail all later runs of the session.
_ATTACHMENT_FIELDS = ("image_url", "file_url")
# The parameters of a signed URL's query. They give access only to that one file.
_SIGNED_QUERY = re.compile(r"(?i)(?:^|&)(?:(?:x-\w+-)?signature=|sig=|(?:token|jwt)=(?:eyJ|[0-9a-f]{8}-))")


def refuse_secrets(encoded: str) -> None:
    """Raise Sensitive if JSON contains a secret."""
    text = encoded.replace('\\"', '"')  # A string may hold JSON itself, and the escapes would hide its labels.
    if secrets := credentials.find_recognisable(text):
        raise Sensitive(
            f"the value appears to contain a secret: {secrets[0].kind} at {describe_place(text, secrets[0])}",
            "leave it out, or create the adapter with `allow_secret=True`",
        )


def replace_secrets(value: Any, known: SessionSecrets, field: str = "", *, is_protocol: bool = True) -> Any:
    """Return a copy with placeholders for secrets. A string that holds JSON, such as a tool's arguments, stays JSON."""
    if is_protocol and field in _ATTACHMENT_FIELDS:
        match value:
            case {"url": str(url), **rest}:
                return {"url": replace_secrets(url, known, field), **replace_secrets(rest, known)}
            case str() if value.startswith(("https://", "http://")):
                address, _, query = value.partition("?")
                if _SIGNED_QUERY.search(query):
                    return f"{_replace_in_text(address, known, field)}?{query}"
    if isinstance(value, dict):
        return {
            _replace_in_text(str(name), known, ""): part
            if is_protocol and _OPAQUE_FIELD.fullmatch(str(name))
            else replace_secrets(part, known, str(name), is_protocol=is_protocol)
            for name, part in value.items()
        }
    if isinstance(value, list | tuple):
        return [replace_secrets(part, known, field, is_protocol=is_protocol) for part in value]
    if not isinstance(value, str | int):
        return value
    text = str(value)
    if (inner := json_text.decode_collection(text)) is not None:
        replaced = replace_secrets(inner, known, field, is_protocol=False)
        if replaced != inner:
            return json.dumps(replaced, ensure_ascii=False)
    replaced = _replace_in_text(text, known, field)
    return value if replaced == text else replaced


def _replace_in_text(text: str, known: SessionSecrets, field: str) -> str:
    """Replace the secrets in a field's text. The field's name, such as `password`, may be the only sign of one."""
    label = f'"{field}": "'
    secrets = [
        Match(each.kind, max(0, each.start - len(label)), each.end - len(label))
        for each in credentials.find_recognisable(f'{label}{text}"')
        if each.end > len(label)
    ]
    if secrets and secrets[0].start == 0 and text.startswith('"', secrets[0].end):
        secrets = [secrets[0]._replace(end=len(text))]  # the quote is part of the secret
    text = known.remember(text, tuple(secrets))
    return known.collect(text, credentials.find_recognisable)  # the closing quote hides a password that ends a command
