"""A job's latest run, as the job's own znode stores it. Hosts of release 0.6 read and write only this."""

import json
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from . import codec

RECIPE = "periodic-job"

JobState = Literal["running", "stopped", "failed", "done"]


@dataclass(frozen=True)
class JobStatus:
    """A job's latest run. Its state stays `running` if its process has died."""

    period: str
    state: JobState
    attempt: int
    identity: str
    token: int
    began: datetime
    seconds: float | None
    error: str | None
    """The error of the period's latest failed attempt, until the period is done."""
    last_done: str | None
    """The latest period that is done, which may be this one."""


@dataclass(frozen=True)
class PeriodDone:
    period: str
    identity: str
    at: datetime


@dataclass
class Latest:
    """The stored form of `JobStatus`."""

    period: str
    state: JobState
    attempt: int
    identity: str
    token: int
    began: datetime
    seconds: float | None = None
    error: str | None = None
    last_done: PeriodDone | None = None
    # A tz name or a POSIX rule. None if an earlier release has created the job in UTC.
    zone: str | None = None
    # The checkpoint of Rust's `JobRun::save`.
    progress: Any = None

    @classmethod
    def parse(cls, data: bytes | None) -> Latest | None:
        """Returns None if the job has never run. Raises `ValueError` or `TypeError` for other data."""
        fields = json.loads(data) if data else {"recipe": RECIPE}
        if not isinstance(fields, dict) or fields.get("recipe", RECIPE) != RECIPE:
            raise ValueError("another recipe")
        if "recipe" in fields and "period" not in fields:
            return None
        # Release 0.6 stores the name in UTC as `period`, and the job's own name here if that differs.
        if isinstance(local := fields.get("localPeriod"), str):
            fields["period"] = local
        latest: Latest = codec.decode(cls, fields)
        return latest

    def encode(self) -> bytes:
        """Writes the recipe first, by which the servers recognize a record."""
        return json.dumps({"recipe": RECIPE, **codec.encode(self)}, separators=(",", ":")).encode()

    def status(self) -> JobStatus:
        ending = self.seconds, self.error, self.last_done.period if self.last_done else None
        return JobStatus(self.period, self.state, self.attempt, self.identity, self.token, self.began, *ending)
