"""The format numbers of exports. A reader accepts every earlier format, and refuses a later one."""

from cortex.errors import Invalid

# Raise these, and `verify.FORMAT_MAX`, when an earlier verifier would misjudge an entry.
LEDGER_FORMAT = "cortex-ledger/v2"
PROOF_FORMAT = "cortex-proof/v2"
# Raise this when an earlier reader would import a fact wrongly. An export without a number has the first format.
FACTS_FORMAT = 1


def check_facts_format(number: object) -> None:
    """Raise Invalid unless this version can read exported facts with this format number, which a CSV has as text."""
    if number not in (None, "") and str(number) not in map(str, range(1, FACTS_FORMAT + 1)):
        raise Invalid(
            f"the export has the format {str(number)[:20]!r}, but this version reads only up to {FACTS_FORMAT}",
            "upgrade Cortex, and import it again",
        )
