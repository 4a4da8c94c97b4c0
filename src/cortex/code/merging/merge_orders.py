"""What the merger process is asked."""

from msgspec import Struct


class MergeOrder(Struct, frozen=True):
    """Three versions of a file. It is also the file's `ReferenceIndex`: `package_names` need no import in it."""

    path: str
    base: bytes
    ours: bytes
    theirs: bytes
    package_names: tuple[str, ...] = ()

    def is_defined_elsewhere(self, name: str) -> bool:
        return name in self.package_names

    def is_import_broken(self, statement: str) -> bool:
        """Never here: `references.py` judges the imports of all files once the merged tree exists."""
        return False
