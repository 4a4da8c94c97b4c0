"""The admin key file: plain or passphrase-protected, converted atomically, and rotated in the same form."""

import base64
import os
import stat
import sys
import threading
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import forked
from cortex.base import limits
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound, Unavailable
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.admin_key import AdminKeyFile, KdfCost

ORIGIN = "cortex/votes/0123456789abcdef/fedcba9876543210"
OTHER = "cortex/votes/fedcba9876543210/0123456789abcdef"
EASY = KdfCost(ops=1, memory_bytes=8192)
SEED = base64.b64encode(bytes(32)).decode()

FULL_DISK = """
import resource, sys
from pathlib import Path
from cortex.errors import CortexError
from cortex.trust.votes.keys.admin_key import AdminKeyFile, KdfCost
resource.setrlimit(resource.RLIMIT_FSIZE, (20, 20))
try:
    AdminKeyFile(Path(sys.argv[1]), sys.argv[2], KdfCost(1, 8192)).lock("secret")
except CortexError as error:
    print(error.kind, error)
"""


@pytest.fixture
def admin(tmp_path: Path) -> AdminKeyFile:
    return AdminKeyFile(agent_keys.get_admin_path(tmp_path, ORIGIN), ORIGIN, EASY)


def test_a_key_without_a_passphrase_is_plain(admin: AdminKeyFile) -> None:
    before = admin.state

    made = admin.make()

    assert before == "absent"
    assert admin.state == "plain"
    assert made == admin.open() == admin.make() == admin.open("whatever")
    assert f"cortex-admin-key/v1 {ORIGIN} plain {base64.b64encode(made.seed).decode()}\n" == admin.path.read_text()
    assert os.name == "nt" or stat.S_IMODE(admin.path.stat().st_mode) == 0o600


def test_a_locked_key_opens_with_its_passphrase_only(admin: AdminKeyFile) -> None:
    made = admin.make("correct horse")

    assert admin.state == "locked"
    assert admin.open("correct horse") == made
    with pytest.raises(Forbidden, match="is locked"):
        admin.open()
    for wrong in ("Correct horse", "correct horse ", "x"):
        with pytest.raises(Forbidden, match="wrong passphrase"):
            admin.open(wrong)
    with pytest.raises(Forbidden):
        admin.make()
    assert base64.b64encode(made.seed).decode() not in admin.path.read_text()


def test_kdf_cost_is_stored_in_the_file_and_used_to_open_it(admin: AdminKeyFile) -> None:
    made = AdminKeyFile(admin.path, ORIGIN, KdfCost(2, 16384)).make("secret")

    assert admin.path.read_text().rpartition(" ")[0] == f"cortex-admin-key/v1 {ORIGIN} locked 2 16384"
    assert made == admin.open("secret")


def test_default_kdf_cost_is_libsodium_moderate(tmp_path: Path) -> None:
    assert KdfCost(3, 256 << 20) == AdminKeyFile(tmp_path / "key", ORIGIN).hardness


def test_plain_key_is_not_mistaken_for_a_locked_one(admin: AdminKeyFile) -> None:
    made = admin.make()

    with pytest.raises(Conflict, match="already exists, without a passphrase"):
        admin.make("secret")

    assert admin.state == "plain"
    assert admin.open() == made


def test_locking_and_unlocking_keep_the_key(admin: AdminKeyFile) -> None:
    made = admin.make()
    admin.lock("secret")
    locked = admin.path.read_text()
    with pytest.raises(Conflict, match="already locked"):
        admin.lock("other")
    with pytest.raises(Forbidden):
        admin.unlock("other")
    unchanged = admin.path.read_text()

    admin.unlock("secret")

    assert unchanged == locked
    assert admin.state == "plain"
    assert admin.open() == made
    with pytest.raises(Conflict, match="is not locked"):
        admin.unlock("secret")
    assert {path.name for path in admin.path.parent.iterdir()} == {admin.path.name, f"{admin.path.name}.lock"}


def test_two_locked_files_of_one_key_differ(admin: AdminKeyFile) -> None:
    admin.make("secret")
    first = admin.path.read_text()
    admin.unlock("secret")

    admin.lock("secret")

    assert first != admin.path.read_text()


def test_passphrase_is_unicode_normalized(admin: AdminKeyFile) -> None:
    made = admin.make("cl\u00e9")

    assert made == admin.open("cle\u0301")


@pytest.mark.parametrize("passphrase", ["", "x" * (limits.PASSPHRASE_CHARS_MAX + 1), "\ud800"])
def test_invalid_passphrase_is_refused_and_creates_no_key(admin: AdminKeyFile, passphrase: str) -> None:
    with pytest.raises(Invalid, match="passphrase"):
        admin.make(passphrase)

    assert admin.state == "absent"


def test_the_longest_passphrase_is_taken(admin: AdminKeyFile) -> None:
    assert admin.make("x" * limits.PASSPHRASE_CHARS_MAX) == admin.open("x" * limits.PASSPHRASE_CHARS_MAX)


@settings(max_examples=20)
@given(st.text(min_size=1, max_size=30).filter(lambda text: not any("\ud800" <= c <= "\udfff" for c in text)))
def test_any_passphrase_round_trips(tmp_path_factory: pytest.TempPathFactory, passphrase: str) -> None:
    admin = AdminKeyFile(tmp_path_factory.mktemp("admin") / "key", ORIGIN, EASY)

    assert admin.make(passphrase) == admin.open(passphrase)


@settings(max_examples=60)
@given(st.data())
def test_a_changed_locked_file_never_opens(tmp_path_factory: pytest.TempPathFactory, data: st.DataObject) -> None:
    admin = AdminKeyFile(tmp_path_factory.mktemp("admin") / "key", ORIGIN, EASY)
    admin.make("secret")
    text = admin.path.read_text().rstrip("\n")
    # The text is another one each time: what is drawn may not depend on it.
    place = data.draw(st.integers(0, 1 << 16)) % len(text)
    letter = data.draw(st.sampled_from("0179AZaz+/= \x00"))
    if letter == text[place]:
        letter = "!"
    changed = text[:place] + letter + text[place + 1 :]
    # The hardness may be spelt so that opening takes long; that is bounded, and here not wanted.
    if place in range(text.index(" locked ") + 8, text.rindex(" ")):
        return
    admin.path.write_text(changed)

    with pytest.raises(CortexError):
        admin.open("secret")


JUNK = {
    "empty": "",
    "no-form": f"cortex-admin-key/v1 {ORIGIN} {SEED}",
    "other-form": f"cortex-admin-key/v1 {ORIGIN} open {SEED}",
    "agent-key": f"cortex-agent-key/v1 bob {ORIGIN} {SEED}",
    "short": f"cortex-admin-key/v1 {ORIGIN} plain AAAA",
    "short-box": f"cortex-admin-key/v1 {ORIGIN} locked 1 8192 {SEED}",
    "no-box": f"cortex-admin-key/v1 {ORIGIN} locked 1 8192 ====",
    "all-memory": f"cortex-admin-key/v1 {ORIGIN} locked 1 {1 << 38} {base64.b64encode(bytes(88)).decode()}",
    "all-time": f"cortex-admin-key/v1 {ORIGIN} locked 9999 8192 {base64.b64encode(bytes(88)).decode()}",
    "no-memory": f"cortex-admin-key/v1 {ORIGIN} locked 1 8191 {base64.b64encode(bytes(88)).decode()}",
}


@pytest.mark.parametrize("content", JUNK.values(), ids=JUNK)
def test_invalid_key_file_is_reported_and_left_unchanged(admin: AdminKeyFile, content: str) -> None:
    admin.make()
    admin.path.write_text(content)

    for attempt in (lambda: admin.state, admin.open, admin.make, lambda: admin.lock("x"), admin.prepare_next):
        with pytest.raises(Unavailable, match="is not an admin key"):
            attempt()
    assert content == admin.path.read_text()


def test_the_admin_key_of_another_log_is_refused(admin: AdminKeyFile) -> None:
    admin.make()

    with pytest.raises(Conflict, match=f"holds the admin key of {ORIGIN}"):
        AdminKeyFile(admin.path, OTHER, EASY).open()


def test_without_a_file_nothing_opens_and_nothing_changes(admin: AdminKeyFile) -> None:
    for attempt in (
        admin.open,
        lambda: admin.lock("x"),
        lambda: admin.unlock("x"),
        admin.prepare_next,
        admin.take_next,
    ):
        with pytest.raises(NotFound):
            attempt()
    assert not admin.path.parent.exists()


@pytest.mark.skipif(os.name == "nt", reason="needs POSIX modes")
def test_an_admin_key_that_others_may_read_is_refused(admin: AdminKeyFile) -> None:
    admin.make("secret")
    admin.path.chmod(0o640)

    with pytest.raises(Unavailable, match="chmod 600"):
        admin.open("secret")


@pytest.mark.parametrize("passphrase", [None, "secret"])
def test_rotation_keeps_the_form_and_resumes_after_a_crash(admin: AdminKeyFile, passphrase: str | None) -> None:
    old = admin.make(passphrase)
    state = admin.state
    prepared = admin.prepare_next(passphrase)
    again = AdminKeyFile(admin.path, ORIGIN, EASY).prepare_next(passphrase)
    before = admin.open(passphrase)

    admin.take_next(keep_old=True)

    assert old == before
    assert prepared == again
    assert state == admin.state
    assert prepared == admin.open(passphrase)
    kept = AdminKeyFile(admin.path.with_name(f"{admin.path.name}.1"), ORIGIN)
    assert state == kept.state
    assert old == kept.open(passphrase)
    with pytest.raises(NotFound, match="next does not exist"):
        admin.take_next()


def test_a_locked_key_is_rotated_with_its_passphrase_only(admin: AdminKeyFile) -> None:
    admin.make("secret")

    for wrong in (None, "x"):
        with pytest.raises(Forbidden):
            admin.prepare_next(wrong)

    assert not admin.path.with_name(f"{admin.path.name}.next").exists()


def test_locking_cannot_change_during_a_rotation(admin: AdminKeyFile) -> None:
    admin.make()
    prepared = admin.prepare_next()

    with pytest.raises(Conflict, match="a rotation is in progress"):
        admin.lock("secret")

    admin.take_next()
    admin.lock("secret")
    assert prepared == admin.open("secret")


def test_concurrent_creation_yields_one_key(admin: AdminKeyFile) -> None:
    made: list[bytes] = []
    threads = [threading.Thread(target=lambda: made.append(admin.make("secret").seed)) for _ in range(8)]

    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert len(made) == 8
    assert len(set(made)) == 1


@pytest.mark.skipif(os.name == "nt", reason="needs a limit on file sizes")
def test_a_full_disk_leaves_the_key_as_it_was(admin: AdminKeyFile) -> None:
    made = admin.make()

    told = forked.run(
        [sys.executable, "-c", FULL_DISK, str(admin.path), ORIGIN], capture_output=True, text=True, check=True
    ).stdout

    assert told.split()[0] == "unavailable"
    assert admin.state == "plain"
    assert admin.open() == made
    assert {path.name for path in admin.path.parent.iterdir()} == {admin.path.name, f"{admin.path.name}.lock"}
