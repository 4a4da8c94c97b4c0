"""Detection of personal data: email addresses, phone numbers, and account and card numbers with valid check digits."""

import re

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.match import Match, remove_overlaps

_MAIL = compile_lazily(
    r"(?<![\w.%+-])(?P<name>[\w.%+-]{1,64}+)@(?P<host>(?:[A-Za-z0-9-]{1,63}+\.){1,8}[A-Za-z]{2,24})(?![\w-])", re.ASCII
)
# Addresses that belong to no person: reserved example domains (RFC 2606), no-reply addresses and git logins.
_IMPERSONAL_ADDRESS = compile_lazily(
    r"@(?:[\w.-]*\.)?example(?:\.(?:com|net|org|edu))?\Z|\.(?:test|invalid|localhost|local)\Z|\A(?:no-?reply|git|user)@"
    r"|@users\.noreply\.",
    re.IGNORECASE | re.ASCII,
)
# A backslash and a letter form a JSON escape, such as a line break. That letter is not a word next to the number.
_PHONE = compile_lazily(
    r"(?<!(?<!\\)[\w+.])(?<![0-9][ -])(?:\+|00)[1-9][0-9]{0,3}(?:[ ./-]?\(?[0-9]{1,5}\)?){2,7}(?![\w.]?[0-9])", re.ASCII
)
_DIGITS = compile_lazily(r"(?<!(?<!\\)[\w.+-])[0-9](?:[ -]?[0-9]){12,18}(?![\w-]|\.[0-9])", re.ASCII)
_ACCOUNT = compile_lazily(r"(?<!(?<!\\)\w)[A-Z]{2}[0-9]{2}(?: ?[A-Z0-9]{4}){2,7}(?: ?[A-Z0-9]{1,3})?(?!\w)", re.ASCII)

_PHONE_DIGITS = range(8, 16)  # E.164 allows at most 15 digits
_LONG_NUMBER = re.compile(r"[0-9][ ()./-]{0,2}[0-9][ ()./-]{0,2}[0-9][ ()./-]{0,2}[0-9][ ()./-]{0,2}[0-9]{2}")


def find(text: str) -> tuple[Match, ...]:
    matches: list[Match] = []
    if "@" in text:
        matches += [
            Match("mail address", *m.span()) for m in _MAIL().finditer(text) if not _IMPERSONAL_ADDRESS().search(m[0])
        ]
    if _LONG_NUMBER.search(text):
        matches += [Match("bank account", *m.span()) for m in _ACCOUNT().finditer(text) if _is_account(m[0])]
        matches += [Match("card number", *m.span()) for m in _DIGITS().finditer(text) if _is_card(m[0])]
        matches += [Match("phone number", *m.span()) for m in _PHONE().finditer(text) if _is_phone(m[0])]
    return remove_overlaps(matches) if matches else ()


def _is_account(text: str) -> bool:
    plain = text.replace(" ", "")
    rearranged = "".join(str(int(char, 36)) for char in plain[4:] + plain[:4])
    return int(rearranged) % 97 == 1


def _is_card(text: str) -> bool:
    """Check that the number has a major card network's prefix and a valid Luhn checksum (ISO 7812)."""
    digits = [int(char) for char in text if char.isdigit()]
    if digits[0] not in {2, 3, 4, 5, 6} or len(set(digits)) == 1:
        return False
    doubled = [sum(divmod(2 * digit, 10)) for digit in digits[-2::-2]]
    return (sum(digits[-1::-2]) + sum(doubled)) % 10 == 0


def _is_phone(text: str) -> bool:
    return sum(map(str.isdigit, text)) in _PHONE_DIGITS
