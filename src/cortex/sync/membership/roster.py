"""The roster is the cluster's member list. Members exchange it in their heartbeats.

Entries are only added or marked as removed, so any two rosters can be merged.
"""

from collections.abc import Iterable

from msgspec import Struct, structs

MEMBERS_MAX = 7


class RosterEntry(Struct, frozen=True, kw_only=True):
    """One member. `id` is the SHA-256 of its public key, so a node that rejoins under its old name gets a new id."""

    id: str
    node: str
    host: str
    port: int
    etcd_port: int
    region: str | None = None
    removed: bool = False

    @property
    def address(self) -> str:
        return format_address(self.host, self.port)

    @property
    def etcd_url(self) -> str:
        return f"https://{format_address(self.host, self.etcd_port)}"


class Roster(Struct, frozen=True, kw_only=True):
    """A cluster and every member that it has ever had.

    `first` is the member that ran `cluster init`. Only that member changes the roster until there are `size` members.
    It then records them as the `founders`, which are etcd's initial members. `etcd_endpoints` is empty if Cortex
    manages etcd.
    """

    cluster: str
    size: int
    first: str
    entries: tuple[RosterEntry, ...]
    founders: tuple[str, ...] = ()
    etcd_endpoints: tuple[str, ...] = ()

    @property
    def members(self) -> list[RosterEntry]:
        return sorted((entry for entry in self.entries if not entry.removed), key=lambda entry: entry.node)

    @property
    def forming(self) -> bool:
        """True while etcd is still waiting for founding members."""
        return not self.founders and not self.etcd_endpoints

    @property
    def first_node(self) -> str:
        """The first member's name. A replacement node with this name takes over forming the cluster."""
        return self.get_entry(self.first).node

    def get_entry(self, member_id: str) -> RosterEntry:
        return next(entry for entry in self.entries if entry.id == member_id)

    def find_member(self, node: str) -> RosterEntry | None:
        return next((entry for entry in self.members if entry.node == node), None)

    def add_member(self, entry: RosterEntry) -> Roster:
        """Return a roster that includes the new member. If that completes the cluster, also record the founders."""
        roster = self._merge_entries([entry])
        if roster.forming and len(roster.members) >= roster.size:
            return structs.replace(roster, founders=tuple(member.id for member in roster.members))
        return roster

    def remove_member(self, entry: RosterEntry) -> Roster:
        return self._merge_entries([structs.replace(entry, removed=True)])

    def merge(self, other: Roster) -> Roster:
        return structs.replace(self._merge_entries(other.entries), founders=self.founders or other.founders)

    def _merge_entries(self, entries: Iterable[RosterEntry]) -> Roster:
        by_id = {entry.id: entry for entry in self.entries}
        by_id |= {entry.id: entry for entry in entries if entry.removed or entry.id not in by_id}
        merged = []
        names = set()
        for _, entry in sorted(by_id.items()):
            # If two members admitted the same name concurrently, the entry with the smaller id wins.
            merged.append(structs.replace(entry, removed=True) if entry.node in names else entry)
            if not entry.removed:
                names.add(entry.node)
        return structs.replace(self, entries=tuple(merged))


def format_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
