"""Detection of personal data in text."""

import pytest
from scan_time import assert_linear_time

from cortex.base.sensitive import personal


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("write to ana.lopez@acme.io.", {"mail address": "ana.lopez@acme.io"}),
        ("call Ana on +49 (0)30 1234567 today", {"phone number": "+49 (0)30 1234567"}),
        ("her mobile is +34612345678", {"phone number": "+34612345678"}),
        ("pay to DE89 3704 0044 0532 0130 00", {"bank account": "DE89 3704 0044 0532 0130 00"}),
        ("pay to GB29NWBK60161331926819, please", {"bank account": "GB29NWBK60161331926819"}),
        ("the card 4111 1111 1111 1111 is refused", {"card number": "4111 1111 1111 1111"}),
    ],
)
def test_personal_data_is_found_with_its_kind(text: str, expected: dict[str, str]) -> None:
    assert {found.kind: text[found.start : found.end] for found in personal.find(text)} == expected


@pytest.mark.parametrize(
    "text",
    [
        "pay to DE88 3704 0044 0532 0130 00",
        "the card 4111 1111 1111 1112 is none",
        "git@github.com:acme/shop.git and noreply@acme.io, ann@example.org",
        "2026-03-01T09:00:00.000000Z, 192.168.100.200:8080, 1234567890123, +1 for this, 3.14159265358979",
        "commit 3f786850e387550fdab836ed7e6dc881de23001b of 550e8400-e29b-41d4-a716-446655440000",
        "pytest@9.0.1 and actions/checkout@v4",
    ],
)
def test_wrong_check_digits_times_addresses_and_versions_pass(text: str) -> None:
    assert personal.find(text) == ()


@pytest.mark.timeout(60)
@pytest.mark.parametrize("part", ["+1 ", "a@", "a@a.", "0 ", "AB12 ", "1-", "a.", "00"])
def test_scan_time_is_linear(part: str) -> None:
    assert_linear_time(personal.find, part)
