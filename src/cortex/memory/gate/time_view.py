"""SQL for the revisions that are visible at a recorded time (`known_at`) and a valid time (`as_of`)."""

from datetime import timedelta
from typing import Any

from msgspec import Struct

from cortex.base import limits, times
from cortex.base.result import Result
from cortex.db.connect import Tx


class Period(Result, frozen=True, kw_only=True):
    """The period that a query's time phrase was resolved to. Both ends are inclusive, and `label` uses local dates."""

    phrase: str
    since: str | None
    until: str
    label: str

    def covers(self, stored: str) -> bool:
        return (self.since or "") <= stored <= self.until

    def describe(self) -> str:
        return f"preferring facts dated {self.label}"


class LogSizes(Struct, frozen=True):
    """A snapshot of a merged database. Some logs are listed as (log, size). The others are read up to `horizon`."""

    sizes: tuple[tuple[int, int], ...]
    horizon: str

    def includes(self, alias: str, time_column: str) -> str:
        """Return SQL that tests whether a row's entry is in the snapshot. It needs the binding `horizon`."""
        named = "".join(f" WHEN {log:d} THEN {alias}.idx < {size:d}" for log, size in self.sizes)
        others = f"{alias}.{time_column} <= :horizon"
        return f"CASE {alias}.log{named} ELSE {others} END" if named else others


class TimeView(Struct, frozen=True):
    """A point in recorded and valid time. `known_at` None means now. `as_of` None disables the validity filter.

    For pagination, `before` is the ledger position (log, index) at which the snapshot ends. A timestamp would not work,
    because later changes can have the same timestamp. A merged database has one position for each log.
    """

    as_of: str | None
    known_at: str | None = None
    before: tuple[int, int] | LogSizes | None = None

    def to_sql(self) -> tuple[str, dict[str, Any]]:
        known, bindings = self.build_known_sql("r")
        if self.as_of is None:
            return known, bindings
        later_known, _ = self.build_known_sql("later")
        slot = (
            "(r.key IS NULL OR NOT EXISTS (SELECT 1 FROM revision AS later WHERE later.project_id = r.project_id "
            f"AND later.key = r.key AND {later_known} AND later.valid_from <= :as_of "
            "AND (later.valid_from, later.rev, later.fact_id) > (r.valid_from, r.rev, r.fact_id)))"
        )
        valid = "r.valid_from <= :as_of AND (r.valid_until IS NULL OR r.valid_until > :as_of)"
        return f"{known} AND {valid} AND {slot}", {**bindings, "as_of": self.as_of}

    def build_known_sql(self, alias: str) -> tuple[str, dict[str, Any]]:
        """Return SQL for the revisions that were current at `known_at` and within the snapshot `before`."""
        recorded = []
        ended = [f"{alias}.retired_at IS NULL"]
        bindings: dict[str, Any] = {}
        if self.known_at is not None:
            recorded.append(f"{alias}.recorded_at <= :known_at")
            ended.append(f"{alias}.retired_at > :known_at")
            bindings["known_at"] = self.known_at
        if isinstance(self.before, LogSizes):
            recorded.append(self.before.includes(alias, "recorded_at"))
            # retired_log and retired_idx are not used, because an earlier retirement may have arrived and replaced
            # them.
            ended.append(
                f"NOT EXISTS (SELECT 1 FROM transactions AS e WHERE e.subject = {alias}.fact_id"
                f" AND {self.before.includes('e', 'ts')} {'AND e.ts <= :known_at' if self.known_at else ''}"
                f" AND (e.parent = {alias}.rev OR (SELECT number FROM revision WHERE rev = e.rev) > {alias}.number))"
            )
            bindings["horizon"] = self.before.horizon
        elif self.before is not None:
            recorded.append(f"({alias}.log, {alias}.idx) < (:before_log, :before_idx)")
            ended.append(f"({alias}.retired_log, {alias}.retired_idx) >= (:before_log, :before_idx)")
            bindings |= {"before_log": self.before[0], "before_idx": self.before[1]}
        return " AND ".join([*recorded, f"({' OR '.join(ended)})"]), bindings


def compute_effective_now(tx: Tx, now: str) -> str:
    """Return the time that reads treat as now: the wall clock, or the last entry's time if that is slightly ahead.

    A newly stored fact must stay visible if the clock was set back, or if its writer's clock is slightly ahead.
    """
    [(last, seen)] = tx.execute(
        "SELECT (SELECT ts FROM ledger_log WHERE active = 1 AND log = 'transactions'), (SELECT seen FROM member)"
    )
    # An invalid time must not stop reads, because `doctor` reads before it reports that time.
    local = clamp_clock_step(now, last) if isinstance(last, str) and times.is_stored(last) else now
    return max(local, clamp_clock_step(now, seen)) if isinstance(seen, str) else local


def clamp_clock_step(now: str, last: str) -> str:
    if last > now and times.parse(last) - times.parse(now) <= timedelta(seconds=limits.CLOCK_STEP_SECONDS):
        return last
    return now
