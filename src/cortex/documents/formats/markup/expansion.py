"""A limit on the references that one document can expand. A small file could otherwise become gigabytes of text."""

from cortex.base import limits
from cortex.errors import TooLarge

REFERENCES_MAX = 100_000


class ExpansionBudget:
    """The number and total size of the texts that have replaced references in a document."""

    def __init__(self) -> None:
        self._references = 0
        self._chars = 0

    def charge(self, text: str) -> str:
        """Count the text that replaces one reference, and return it. Raises TooLarge beyond the limits."""
        self._references += 1
        self._chars += len(text)
        if self._references > REFERENCES_MAX:
            raise TooLarge(f"the document has more than {REFERENCES_MAX:,} references to expand", "split it")
        if self._chars > limits.IMPORT_MARKDOWN_BYTES_MAX:
            message = f"the document's references expand to more than {limits.IMPORT_MARKDOWN_BYTES_MAX:,} characters"
            raise TooLarge(message, "split it")
        return text
