"""Recognition of the copies that sync and merge tools leave next to a file that was changed in two places."""

import re

REASON = "a conflict copy: merge it into the original, then delete it"

# Names such as "notes 2.md" (iCloud) and "notes (1).md" (Google Drive) are left out, since people choose them too.
_PATTERNS = (
    r"\.sync-conflict-",  # Syncthing
    # Dropbox, Nextcloud and Obsidian, which translate the name
    r"\([^()]*(?:conflicted copy|conflict(?:ing)? copy|(?:case|encoding|whitespace|sync) conflict)",
    r"conflicted[ _-]copy[ _-]\d",
    r"\([^()]*(?:konflikt stehende kopie|konfliktkopie|copie en conflit|c[oó]pia [ei][nm] confli|競合コピー|冲突副本)",
    r"[(\[](?:conflicted|conflict(?=\]| \d))[\d .-]*[)\]]",  # pCloud, Google Drive
    r"\((?:sfconflict|# (?:edit conflict|name clash)) ",  # Seafile, Proton Drive
    r"_conflict-\d{8}-\d+",  # ownCloud
    r"-\d{4}_(?:case)?conflict",  # Synology Drive
    r"\(conflict(?: #\d+)?_on_\d",  # Unison
    r".\.conflict\d*(?:\.\w+)?\Z",  # rclone, Resilio Sync
    r"(?-i:[._](?:BACKUP|BASE|LOCAL|REMOTE)[._]\d+)(?:\.\w+)?\Z",  # git mergetool
    r"\.\w+(?:\.orig|\.rej|~HEAD)\Z",  # git and patch
)
# Hooks list folders too. Testing for these words first spares them compiling the patterns.
_WORDS = ("confli", "konflikt", "clash", "競合", "冲突", "backup", "base", "local", "remote", ".orig", ".rej", "~head")


def is_conflict_copy(name: str) -> bool:
    """Check the name of a file or folder."""
    lowered = name.lower()
    return any(word in lowered for word in _WORDS) and re.search("|".join(_PATTERNS), name, re.IGNORECASE) is not None
