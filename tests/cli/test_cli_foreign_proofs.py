"""Third-party checkpoints: extension lines, large signatures, and witnesses with ML-DSA keys."""

import json
from pathlib import Path

import pytest
from tests.cli.argv import drive

from cortex import verify
from cortex.errors import Invalid
from cortex.ledger import checkpoint
from cortex.ledger.node_key import NodeKey
from cortex.trust.witnesses import client, cosignature

ML_DSA = checkpoint.Key("pq.example", bytes(1312), 6)
WITNESS = cosignature.WitnessSigner("ed.example", b"\5" * 32)


def test_offline_verifier_counts_only_supported_signatures(home: Path) -> None:
    for line in ("store note", "ledger export bundle"):
        assert drive(line.split())[0] == 0
    notes = Path("bundle/checkpoints.jsonl")
    head, _ = checkpoint.parse(json.loads(notes.read_bytes().splitlines()[-1])["note"])
    signer = NodeKey(home / ".cortex" / "cortex.db.key").load_signer(head.origin)
    note = checkpoint.sign_text(f"{checkpoint.format_body(head)}an extension\n", signer)
    note += cosignature.cosign(note, WITNESS, 1)
    note += "".join(f"— pq{n}.example {checkpoint.encode_base64(bytes(5_120))}\n" for n in range(16))
    ml_dsa_line = f"— pq.example {checkpoint.encode_base64(ML_DSA.key_id + bytes(2428))}\n"

    def check(text: str, needed: str) -> verify.Report:
        notes.write_text(json.dumps({"note": text}) + "\n")
        witnesses = f"witness ed {WITNESS.vkey}\nwitness pq {ML_DSA.vkey}\ngroup g {needed} ed pq\nquorum g\n"
        Path("trust").write_text(f"log {signer.vkey}\n{witnesses}")
        return verify.verify_path(Path("bundle"), Path("trust"))

    for needed, code in (("any", 0), ("all", 3)):
        report = check(note + ml_dsa_line, needed)
        assert report.exit_code == code
        assert "ML-DSA-44" in str(report)
    assert check(note, "all").exit_code == 1
    assert check(note.replace("an extension", "another"), "any").exit_code == 1


def test_ml_dsa_witness_key_is_identified() -> None:
    with pytest.raises(Invalid, match="ML-DSA-44"):
        client.parse_target(f"http://127.0.0.1:1 {ML_DSA.vkey}")
