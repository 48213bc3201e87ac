"""A job's record, and the decisions that follow from it, as in recipes/src/job. No clock or I/O."""

import json
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal, Self

from ._errors import IncompatiblePath
from ._periods import Period, order

_RECIPE = "periodic-job"
# The attempts at a period before the loop abandons it for a later one.
_ATTEMPTS = 10
_ERROR_CHARS_MAX = 1000
_REQUIRED: dict[str, Any] = {"period": str, "state": str, "attempt": int, "identity": str, "token": int, "began": str}
_OPTIONAL: dict[str, Any] = {"seconds": (int, float), "error": str, "lastDone": dict, "zone": str, "localPeriod": str}

State = Literal["running", "stopped", "failed", "done"]


@dataclass(frozen=True)
class JobStatus:
    """A job's latest run. Its state stays `running` if its process has died."""

    period: str
    state: State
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
class JobRecord:
    """The JSON object in the job's znode. Changes keep the fields that this library does not know."""

    fields: dict[str, Any]

    @classmethod
    def parse(cls, path: str, data: bytes | None) -> Self:
        """Rejects what it cannot read, because that may record a period as done."""
        try:
            record = cls(json.loads(data) if data else {"recipe": _RECIPE})
            if (recipe := record.fields.get("recipe", _RECIPE)) != _RECIPE:
                raise IncompatiblePath(f"{path} is used by the recipe {recipe}, not by a job: choose another path")
            if record._is_valid():
                return record
        except ValueError, AttributeError, RecursionError:
            pass
        raise IncompatiblePath(f"{path} holds data that is not a job's record: choose another path")

    def _is_valid(self) -> bool:
        fields = self.fields
        if "period" not in fields:
            return "recipe" in fields
        kinds = _REQUIRED | {name: kind for name, kind in _OPTIONAL.items() if fields.get(name) is not None}
        last = self.last if all(isinstance(fields.get(name), kind) for name, kind in kinds.items()) else None
        return bool(last and last.began.tzinfo and last.state in ("running", "stopped", "failed", "done"))

    def encode(self) -> bytes:
        """Writes the recipe first, by which the servers recognize a record."""
        fields = {name: it for name, it in self.fields.items() if it is not None or name not in _OPTIONAL}
        return json.dumps({"recipe": _RECIPE, **fields}, separators=(",", ":")).encode()

    @property
    def zone(self) -> str | None:
        return self.fields.get("zone")

    @property
    def last(self) -> JobStatus | None:
        it = self.fields
        if "period" not in it:
            return None
        period, began = it.get("localPeriod") or it["period"], datetime.fromisoformat(it["began"])
        ending = it.get("seconds"), it.get("error"), (it.get("lastDone") or {}).get("period")
        return JobStatus(period, it["state"], it["attempt"], it["identity"], it["token"], began, *ending)

    def covers(self, period: Period) -> bool:
        """Returns true if `period` must not run any more, because it is done or a later one has begun."""
        if not (last := self.last):
            return False
        wanted, latest = order(period.name), order(last.period)
        return wanted < latest or (wanted == latest and last.state == "done")

    def next(self, due: Period) -> Period | None:
        """Returns the loop's next period. An unfinished one comes first, until its attempts are used up."""
        if not (last := self.last):
            return due
        if order(due.name) > order(last.period) and (last.state == "done" or last.attempt >= _ATTEMPTS):
            return due
        utc_name = self.fields["period"] if self.fields.get("localPeriod") else None
        return None if last.state == "done" else Period(last.period, utc_name)

    def retry_in_s(self, delay_s: float, at: datetime) -> float:
        """Returns what is left of the delay after a failure. Clock skew never extends it."""
        last = self.last
        if not last or last.state != "failed":
            return 0.0
        return max(0.0, delay_s - max(0.0, (at - last.began).total_seconds() - (last.seconds or 0)))

    def begun(self, period: Period, identity: str, token: int, at: datetime) -> Self:
        fields = {**self.fields, "state": "running", "identity": identity, "token": token, "began": _format(at)}
        if not (last := self.last) or order(last.period) != order(period.name):
            fields.update(attempt=0, error=None)
            fields.pop("progress", None)
        fields.update(period=period.utc_name or period.name, localPeriod=period.utc_name and period.name)
        return type(self)({**fields, "attempt": fields["attempt"] + 1, "seconds": None})

    def ended(self, state: State, error: str, took_s: float) -> Self:
        run, fields = self.last, {**self.fields, "state": state, "seconds": round(took_s, 3)}
        assert run is not None
        if state == "done":
            at = _format(run.began + timedelta(seconds=took_s))
            fields.update(error=None, lastDone={"period": run.period, "identity": run.identity, "at": at})
            fields.pop("progress", None)
        elif state == "stopped":
            fields["attempt"] = run.attempt - 1
        else:
            # Rust's parser rejects a lone surrogate, as in the name of a file that is not UTF-8.
            fields["error"] = error.encode(errors="backslashreplace").decode()[:_ERROR_CHARS_MAX]
        return type(self)(fields)


def _format(at: datetime) -> str:
    return at.isoformat(timespec="milliseconds").replace("+00:00", "Z")
