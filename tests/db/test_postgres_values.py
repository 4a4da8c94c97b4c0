"""The values that Cortex converts for PostgreSQL. These tests need neither a server nor its driver."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cortex.errors import Corrupt
from cortex.postgres import signing, tables


@given(st.text(alphabet="a01\0\uffff"))
@example("\uffff0")
def test_escaped_content_has_no_nul_and_is_restored(content):
    stored = tables.escape_content(content)

    assert "\0" not in stored
    assert tables.unescape_content(stored) == content


def test_hash_secret_opens_only_with_its_signing_key():
    secret = b"s" * 32
    encrypted = signing.encrypt_hash_secret(b"a" * 32, secret)

    assert secret not in encrypted
    assert signing.make_user_key(b"a" * 32, encrypted).hash_secret == secret
    with pytest.raises(Corrupt):
        signing.make_user_key(b"b" * 32, encrypted)
