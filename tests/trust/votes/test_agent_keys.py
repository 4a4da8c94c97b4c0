"""Agent key files: private, never overwritten, bound to an agent and a log, and rotated safely."""

import base64
import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from nacl.signing import VerifyKey

import forked
from cortex.base.system import private_files
from cortex.errors import Conflict, Corrupt, CortexError, Invalid, NotFound, Unavailable
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.agent_keys import AgentKey, FoundKey

NODE = "0123456789abcdef"
INCARNATION = "fedcba9876543210"
ORIGIN = f"cortex/votes/{NODE}/{INCARNATION}"
OTHER = f"cortex/votes/{INCARNATION}/{NODE}"
SEED = bytes(range(32))
SEED_TEXT = base64.b64encode(SEED).decode()

MAKES_KEYS = """
import sys
from pathlib import Path
from cortex.trust.votes.keys import agent_keys
print("ready", flush=True)
for line in sys.stdin:
    print(agent_keys.make(Path(line.rstrip("\\n")), "bob", sys.argv[1]).public.hex(), flush=True)
"""

ROTATES_KEYS = """
import sys
from pathlib import Path
from cortex.trust.votes.keys import agent_keys
from cortex.base.system import private_files
path, made = Path(sys.argv[1]), []
print("ready", flush=True)
sys.stdin.readline()
for _ in range(20):
    with private_files.lock_exclusively(path.with_name(f"{path.name}.rotation")):
        agent_keys.prepare_next(path)
        made.append(agent_keys.take_next(path, keep_old=True).public.hex())
print(" ".join(made), flush=True)
"""

FULL_DISK = """
import resource, sys
from pathlib import Path
from cortex.errors import CortexError
from cortex.trust.votes.keys import agent_keys
resource.setrlimit(resource.RLIMIT_FSIZE, (20, 20))
try:
    getattr(agent_keys, sys.argv[1])(Path(sys.argv[2]), *sys.argv[3:])
except CortexError as error:
    print(error.kind, error)
"""

names = st.from_regex(r"[A-Za-z0-9._@-]{1,64}", fullmatch=True).filter(lambda name: name not in {".", ".."})
posix = pytest.mark.skipif(os.name == "nt", reason="needs POSIX modes")


def start(code: str, *argv: object) -> subprocess.Popen[str]:
    return forked.Popen(
        [sys.executable, "-c", code, *map(str, argv)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )


def read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline().rstrip("\n")


def send_line(process: subprocess.Popen[str], line: object) -> None:
    assert process.stdin is not None
    process.stdin.write(f"{line}\n")
    process.stdin.flush()


def write_file(path: Path, text: str, mode: int = 0o600) -> Path:
    path.write_text(text)
    path.chmod(mode)
    return path


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@pytest.fixture
def key_path(tmp_path: Path) -> Path:
    return agent_keys.get_agent_path(tmp_path / "home", ORIGIN, "bob")


def test_key_path_is_derived_from_log_and_name(tmp_path: Path) -> None:
    log = f"{NODE}-{INCARNATION}"

    assert log == agent_keys.get_log_folder(ORIGIN)
    assert tmp_path / "agents" / log / "bob@x.key" == agent_keys.get_agent_path(tmp_path, ORIGIN, "bob@x")
    assert tmp_path / "agents" / log / "bob@x.receipts" == agent_keys.get_receipts_path(tmp_path, ORIGIN, "bob@x")
    assert tmp_path / "custody" / log / "bob@x.key" == agent_keys.get_custody_path(tmp_path, ORIGIN, "bob@x")
    assert tmp_path / "admin" / f"{log}.key" == agent_keys.get_admin_path(tmp_path, ORIGIN)


@pytest.mark.parametrize(
    "origin",
    [
        "",
        "votes",
        ORIGIN.replace("votes", "transactions"),
        ORIGIN.upper(),
        ORIGIN[:-1],
        f"{ORIGIN}0",
        f"{ORIGIN}\n",
        f"/{ORIGIN}",
        f"{ORIGIN}/x",
        "cortex/votes/../..",
        f"cortex/votes/{NODE}/{INCARNATION[:-1]}/",
        f"cortex/votes/{NODE}/{INCARNATION[:-1]}٣",
    ],
)
def test_malformed_origin_is_refused(origin: str) -> None:
    with pytest.raises(Corrupt, match="invalid vote ledger origin"):
        agent_keys.get_log_folder(origin)


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "a\\b", "a b", "a\n", "a+b", "é", "a" * 65, "a:b", "\0"])
def test_invalid_name_is_refused(tmp_path: Path, name: str) -> None:
    for place in (agent_keys.get_agent_path, agent_keys.get_custody_path, agent_keys.get_receipts_path):
        with pytest.raises(Invalid, match="invalid agent name"):
            place(tmp_path, ORIGIN, name)
    with pytest.raises(Invalid):
        agent_keys.make(tmp_path / "a.key", name, ORIGIN)

    assert list(tmp_path.iterdir()) == []


@given(names, names)
def test_names_never_collide_on_case_insensitive_file_systems(one: str, other: str) -> None:
    first, second = (agent_keys.get_agent_path(Path(), ORIGIN, name).name.lower() for name in (one, other))

    assert (one == other) == (first == second)


@given(names)
def test_key_path_stays_in_its_folder_and_is_not_a_device(name: str) -> None:
    path = agent_keys.get_agent_path(Path("home"), ORIGIN, name)

    assert Path("home/agents") / agent_keys.get_log_folder(ORIGIN) == path.parent
    assert path.name.split(".")[0].lower() not in {"con", "prn", "aux", "nul", "com1", "lpt9"}
    assert len(path.name) <= 64 * 2 + len(".key")


def test_names_that_differ_by_case_have_keys_of_their_own(tmp_path: Path) -> None:
    made = {
        name: agent_keys.make(agent_keys.get_agent_path(tmp_path, ORIGIN, name), name, ORIGIN)
        for name in ("Bob", "bob")
    }

    assert {path.name for path in agent_keys.get_agent_path(tmp_path, ORIGIN, "x").parent.iterdir()} == {
        "+bob.key",
        "bob.key",
    }
    for name, key in made.items():
        assert FoundKey(key, "agent") == agent_keys.find(tmp_path, ORIGIN, name)


def test_windows_device_names_are_escaped(tmp_path: Path) -> None:
    found = [
        agent_keys.get_agent_path(tmp_path, ORIGIN, name).name for name in ("con", "con.x", "Con", "cons", "x.con")
    ]

    assert found == ["con+.key", "con+.x.key", "+con.key", "cons.key", "x.con.key"]


def test_a_key_is_made_once_and_read_again(key_path: Path) -> None:
    made = agent_keys.make(key_path, "bob", ORIGIN)
    content = key_path.read_text()

    assert made == agent_keys.make(key_path, "bob", ORIGIN) == agent_keys.load(key_path, "bob", ORIGIN)
    assert made == agent_keys.load(key_path)
    assert f"cortex-agent-key/v1 bob {ORIGIN} {base64.b64encode(made.seed).decode()}\n" == content
    assert content == key_path.read_text()
    assert list(key_path.parent.iterdir()) == [key_path]


@posix
def test_key_and_folders_are_private(tmp_path: Path, key_path: Path) -> None:
    before = os.umask(0)
    try:
        agent_keys.make(key_path, "bob", ORIGIN)
    finally:
        os.umask(before)

    assert mode(key_path) == 0o600
    folder = key_path.parent
    while folder != tmp_path:
        assert mode(folder) == 0o700, folder
        folder = folder.parent


def test_signature_verifies_with_the_public_key(key_path: Path) -> None:
    key = agent_keys.make(key_path, "bob", ORIGIN)

    signature = key.sign(b"message")

    assert len(key.public) == 32
    assert len(signature) == 64
    assert VerifyKey(key.public).verify(b"message", signature) == b"message"


def test_a_known_seed_gives_the_public_key_and_signature_of_rfc_8032() -> None:
    key = AgentKey("a", bytes.fromhex("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60"))

    assert key.public.hex() == "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"
    assert key.sign(b"").hex().startswith("e5564300c360ac729086e2cc806e828a84877f1eb8e5d974")


def test_a_key_does_not_show_its_seed() -> None:
    assert repr(AgentKey("bob", SEED)) == "AgentKey(name='bob')"


def test_concurrent_creation_yields_one_key(tmp_path: Path) -> None:
    rounds = 20
    processes = [start(MAKES_KEYS, ORIGIN) for _ in range(2)]
    try:
        assert [read_line(process) for process in processes] == ["ready"] * 2
        answers = []
        for number in range(rounds):
            for process in processes:
                send_line(process, tmp_path / f"folder{number}" / "bob.key")
            answers.append([read_line(process) for process in processes])
    finally:
        for process in processes:
            process.communicate()

    assert all(one == other != "" for one, other in answers)
    assert rounds == len({one for one, _ in answers})
    assert {path.name for path in tmp_path.glob("*/*")} == {"bob.key"}


def test_key_of_another_agent_or_log_is_refused_and_left_unchanged(key_path: Path) -> None:
    agent_keys.make(key_path, "bob", ORIGIN)
    content = key_path.read_text()

    for name, origin, found in (("eve", ORIGIN, "the key of bob, not of eve"), ("bob", OTHER, f"the log {ORIGIN}")):
        for reading in (agent_keys.load, agent_keys.make, agent_keys.import_key):
            with pytest.raises(Conflict, match=found):
                reading(key_path, name, origin)
    assert content == key_path.read_text()


def test_missing_key_is_not_found(key_path: Path) -> None:
    for reading in (agent_keys.load, agent_keys.import_key, agent_keys.prepare_next, agent_keys.take_next):
        with pytest.raises(NotFound, match="does not exist"):
            reading(key_path)
    assert not key_path.parent.exists()


JUNK = {
    "empty": "",
    "text": "hello",
    "other-version": f"cortex-agent-key/v2 bob {ORIGIN} {SEED_TEXT}",
    "no-seed": f"cortex-agent-key/v1 bob {ORIGIN}",
    "short-seed": f"cortex-agent-key/v1 bob {ORIGIN} {SEED_TEXT[:-4]}",
    "base64-of-another-form": f"cortex-agent-key/v1 bob {ORIGIN} {SEED_TEXT[:-2]}9=",
    "bad-name": f"cortex-agent-key/v1 .. {ORIGIN} {SEED_TEXT}",
    "bad-origin": f"cortex-agent-key/v1 bob cortex/votes/a/b {SEED_TEXT}",
    "two-lines": f"cortex-agent-key/v1 bob {ORIGIN} {SEED_TEXT}\n" * 2,
    "extra": f"cortex-agent-key/v1 bob {ORIGIN} {SEED_TEXT} x",
    "long": f"cortex-agent-key/v1 bob {ORIGIN} {'A' * 5000}",
    "nul": "\0" * 64,
}


@pytest.mark.parametrize("content", JUNK.values(), ids=JUNK)
def test_invalid_key_file_is_reported_and_left_unchanged(tmp_path: Path, content: str) -> None:
    path = write_file(tmp_path / "bob.key", content)

    for reading in (agent_keys.load, agent_keys.import_key, agent_keys.prepare_next, agent_keys.take_next):
        with pytest.raises(Unavailable, match="is not an agent key file"):
            reading(path)
    with pytest.raises(Unavailable):
        agent_keys.make(path, "bob", ORIGIN)
    assert list(tmp_path.iterdir()) == [path]
    assert content == path.read_text()


@given(st.binary(max_size=300) | st.text(max_size=100).map(lambda text: text.encode("utf-8", "surrogatepass")))
def test_arbitrary_bytes_parse_or_raise_a_cortex_error(
    tmp_path_factory: pytest.TempPathFactory, content: bytes
) -> None:
    path = tmp_path_factory.getbasetemp() / "any.key"
    path.write_bytes(content)
    path.chmod(0o600)

    with pytest.raises(CortexError):
        agent_keys.load(path)


@posix
@pytest.mark.parametrize("permissions", [0o640, 0o604, 0o660, 0o620, 0o601, 0o777])
def test_key_with_loose_permissions_is_refused_with_a_fix(tmp_path: Path, permissions: int) -> None:
    path = tmp_path / "of bob.key"
    agent_keys.make(path, "bob", ORIGIN)
    path.chmod(permissions)

    with pytest.raises(Unavailable, match=f"{permissions:04o}") as caught:
        agent_keys.load(path)

    assert caught.value.hint == f"run: chmod 600 '{path}'"
    subprocess.run(caught.value.hint.removeprefix("run: "), shell=True, check=True)
    assert agent_keys.load(path).name == "bob"


@posix
def test_folder_pipe_and_symlink_loop_are_reported_without_blocking(tmp_path: Path) -> None:
    folder = tmp_path / "folder"
    pipe = tmp_path / "pipe"
    loop = tmp_path / "loop"
    folder.mkdir()
    os.mkfifo(pipe, 0o600)
    loop.symlink_to(loop)

    for path, told in ((folder, "regular file"), (pipe, "regular file"), (loop, "cannot read")):
        with pytest.raises(Unavailable, match=told):
            agent_keys.load(path)
    with pytest.raises(NotFound):
        agent_keys.load(tmp_path / "pipe" / "below")


@posix
def test_a_dangling_link_is_not_written_through(tmp_path: Path) -> None:
    path = tmp_path / "bob.key"
    path.symlink_to(tmp_path / "nowhere")

    with pytest.raises(NotFound):
        agent_keys.make(path, "bob", ORIGIN)

    assert list(tmp_path.iterdir()) == [path]


def test_the_agents_own_key_is_found_before_the_servers(tmp_path: Path) -> None:
    before = agent_keys.find(tmp_path, ORIGIN, "bob")
    custody = agent_keys.make(agent_keys.get_custody_path(tmp_path, ORIGIN, "bob"), "bob", ORIGIN)
    served = agent_keys.find(tmp_path, ORIGIN, "bob")
    own = agent_keys.make(agent_keys.get_agent_path(tmp_path, ORIGIN, "bob"), "bob", ORIGIN)

    assert before is None
    assert FoundKey(custody, "server") == served
    assert FoundKey(own, "agent") == agent_keys.find(tmp_path, ORIGIN, "bob")
    assert None is agent_keys.find(tmp_path, OTHER, "bob")
    assert None is agent_keys.find(tmp_path, ORIGIN, "Bob")


@pytest.mark.parametrize("text", [SEED_TEXT, SEED.hex(), SEED.hex().upper(), f"\n{SEED_TEXT}\r\n"])
def test_bare_seed_is_imported_under_a_name(tmp_path: Path, text: str) -> None:
    path = write_file(tmp_path / "seed", text)

    brought = agent_keys.import_key(path, "bob")

    assert AgentKey("bob", SEED) == brought
    with pytest.raises(Invalid, match="does not name the key's agent"):
        agent_keys.import_key(path)
    with pytest.raises(Invalid, match="invalid agent name"):
        agent_keys.import_key(path, "../bob")
    with pytest.raises(Unavailable):
        agent_keys.load(path)


def test_key_file_is_imported_with_its_name(key_path: Path) -> None:
    made = agent_keys.make(key_path, "bob", ORIGIN)

    assert made == agent_keys.import_key(key_path) == agent_keys.import_key(key_path, "bob", ORIGIN)


@posix
def test_a_seed_that_others_may_read_is_refused(tmp_path: Path) -> None:
    path = write_file(tmp_path / "seed", SEED_TEXT, 0o644)

    with pytest.raises(Unavailable, match="other users"):
        agent_keys.import_key(path, "bob")


def test_prepared_key_is_reused_until_it_is_activated(key_path: Path) -> None:
    old = agent_keys.make(key_path, "bob", ORIGIN)

    prepared = agent_keys.prepare_next(key_path)

    assert prepared == agent_keys.prepare_next(key_path) != old
    assert old == agent_keys.load(key_path)
    assert prepared == agent_keys.take_next(key_path)
    assert prepared == agent_keys.load(key_path, "bob", ORIGIN)
    assert {path.name for path in key_path.parent.iterdir()} == {"bob.key", "bob.key.lock"}
    with pytest.raises(NotFound, match=r"bob\.key\.next does not exist"):
        agent_keys.take_next(key_path)
    assert prepared != agent_keys.prepare_next(key_path)


def test_old_keys_are_kept_in_order_if_asked_for(key_path: Path) -> None:
    keys = [agent_keys.make(key_path, "bob", ORIGIN)]
    for keep in (True, False, True):
        agent_keys.prepare_next(key_path)
        keys.append(agent_keys.take_next(key_path, keep_old=keep))

    kept = [agent_keys.load(key_path.with_name(f"bob.key.{number}")) for number in (1, 2)]
    assert [keys[0], keys[2], keys[3]] == [*kept, agent_keys.load(key_path)]
    assert not key_path.with_name("bob.key.3").exists()
    if os.name == "posix":
        assert {mode(path) for path in key_path.parent.iterdir()} == {0o600}


def test_interrupted_rotation_is_finished_by_the_next(key_path: Path) -> None:
    old = agent_keys.make(key_path, "bob", ORIGIN)
    prepared = agent_keys.prepare_next(key_path)
    key_path.with_name("bob.key.1").write_bytes(key_path.read_bytes())  # kept, then the crash

    agent_keys.take_next(key_path, keep_old=True)

    assert prepared == agent_keys.load(key_path)
    assert old == AgentKey("bob", old.seed)
    assert not key_path.with_name("bob.key.2").exists()


def test_unrelated_file_at_an_old_key_path_is_not_overwritten(key_path: Path) -> None:
    old = agent_keys.make(key_path, "bob", ORIGIN)
    key_path.with_name("bob.key.1").mkdir()
    key_path.with_name("bob.key.2").write_text("mine")
    key_path.with_name("bob.key.3").symlink_to("nowhere")
    agent_keys.prepare_next(key_path)

    agent_keys.take_next(key_path, keep_old=True)

    assert old == agent_keys.load(key_path.with_name("bob.key.4"))
    assert key_path.with_name("bob.key.2").read_text() == "mine"


def test_number_of_old_keys_is_limited(key_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(private_files, "OLD_KEYS_MAX", 1)
    first = agent_keys.make(key_path, "bob", ORIGIN)
    agent_keys.prepare_next(key_path)
    second = agent_keys.take_next(key_path, keep_old=True)
    agent_keys.prepare_next(key_path)

    with pytest.raises(Unavailable, match=r"too many old keys .*\(the limit is 1\)"):
        agent_keys.take_next(key_path, keep_old=True)

    assert second == agent_keys.load(key_path)
    assert first == agent_keys.load(key_path.with_name("bob.key.1"))


@posix
def test_a_link_is_not_rotated(tmp_path: Path, key_path: Path) -> None:
    old = agent_keys.make(key_path, "bob", ORIGIN)
    link = tmp_path / "link.key"
    link.symlink_to(key_path)

    with pytest.raises(Conflict, match="is a symbolic link"):
        agent_keys.prepare_next(link)

    assert old == agent_keys.load(link)


def test_processes_that_rotate_at_once_lose_no_key(key_path: Path) -> None:
    first = agent_keys.make(key_path, "bob", ORIGIN)
    processes = [start(ROTATES_KEYS, key_path) for _ in range(2)]
    try:
        assert [read_line(process) for process in processes] == ["ready"] * 2
        for process in processes:
            send_line(process, "go")
        made = [read_line(process).split() for process in processes]
    finally:
        for process in processes:
            process.communicate()

    kept = {agent_keys.load(path).public.hex() for path in key_path.parent.glob("bob.key.[0-9]*")}
    assert [len(keys) for keys in made] == [20, 20]
    assert {first.public.hex(), *made[0], *made[1]} <= kept | {agent_keys.load(key_path).public.hex()}


@posix
def test_a_full_disk_leaves_no_key_and_no_change(key_path: Path) -> None:
    def run(*argv: object) -> str:
        return forked.run(
            [sys.executable, "-c", FULL_DISK, *map(str, argv)], capture_output=True, text=True, check=True
        ).stdout

    made = run("make", key_path, "bob", ORIGIN)
    left = list(key_path.parent.iterdir())
    old = agent_keys.make(key_path, "bob", ORIGIN)
    prepared = run("prepare_next", key_path)

    assert made.split()[0] == "unavailable"
    assert left == []
    assert prepared.split()[0] == "unavailable"
    assert old == agent_keys.load(key_path)
    assert {path.name for path in key_path.parent.iterdir()} == {"bob.key", "bob.key.lock"}
