"""Version 1 of the znode layout (docs/reference/lock-layout.md): contenders' names and the record. No I/O."""

import json
import math
import re
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Self, TypeVar

from ._errors import IncompatiblePath

LOCK, ELECTION = "lock", "election"
REQUEST = re.compile(r"__(REVOKE|TRANSFER|TAKE_OVER)__(?: |\Z)(.*)", re.DOTALL)

_NUMBERED = re.compile(r"(?:(?:^|[^A-Za-z])(lock|latch|lease)-|__(lock|rlock|READ|WRIT)__)?-?([0-9]{9,10})\Z")
_SEMAPHORE = re.compile(r"leases|lease_holder|[0-9a-fA-F]{32}")
_MARKED = re.compile(r"_c_[0-9a-f]{32}-")
_RECIPES = {"lock": None, "latch": ELECTION, "lease": "semaphore"}
_RELEASES_MAX = 8
_T = TypeVar("_T")


@dataclass(frozen=True, order=True)
class Child:
    number: int
    name: str
    # A child of an unknown library is a contender only if it is ephemeral.
    is_known: bool


def queue(path: str, names: list[str], record: "Record") -> list[Child]:
    """Returns the numbered children in order. Raises if a child belongs to another recipe."""
    children = []
    for name in names:
        if _SEMAPHORE.fullmatch(name):
            raise IncompatiblePath(f"{path} is used by a semaphore or lease (its child {name}): choose another path")
        if match := _NUMBERED.search(name):
            word = match[1] or match[2]
            recipe = _RECIPES.get(word, "read-write-lock") if word else None
            # A misplaced Quorate contender withdraws when it finds the record, so it is only waited for.
            if recipe not in (None, record.recipe) and not (record.exists and _MARKED.match(name)):
                raise IncompatiblePath(f"{path} is used by the recipe {recipe} (its child {name}): choose another path")
            children.append(Child(int(match[3]), name, word is not None))
    return sorted(children)


def revocation(request: object) -> str | None:
    """Returns the reason to stop, if `request` asks the holder to release."""
    match = REQUEST.match(request) if isinstance(request, str) else None
    return f"revoked: {match[2]}".removesuffix(": ") if match and match[1] == "REVOKE" else None


@dataclass(frozen=True)
class Record:
    """The JSON object in the lock's znode. Changes keep the fields that this library does not know."""

    recipe: str
    fields: dict[str, Any]
    version: int = 0
    mzxid: int = 0

    @classmethod
    def parse(cls, path: str, recipe: str, data: bytes | None, version: int, mzxid: int) -> Self:
        if not data:
            return cls(recipe, {}, version, mzxid)
        try:
            fields = json.loads(data)
            found = fields["recipe"]
        except (ValueError, TypeError, KeyError, RecursionError):
            raise IncompatiblePath(f"{path} holds data that is not a lock's record: choose another path") from None
        if found != recipe:
            raise IncompatiblePath(f"{path} is used by the recipe {found}, not {recipe}: choose another path")
        return cls(recipe, fields, version, mzxid)

    def encode(self) -> bytes:
        """Writes the recipe first, by which the servers recognize a record."""
        return json.dumps({"recipe": self.recipe, **self.fields}, separators=(",", ":")).encode()

    @property
    def exists(self) -> bool:
        return bool(self.fields)

    @property
    def holder(self) -> str:
        """The znode of the holder that has not released, or an empty string."""
        return "" if self.fields.get("released") else self._get("node", "")

    @property
    def token(self) -> int:
        return self._get("token", self.mzxid)

    @property
    def request(self) -> object:
        tenure = self._get("tenure", dict[str, object]())
        return tenure.get("request") if tenure.get("node") == self.holder else None

    def admits(self, czxid: int) -> bool:
        """Returns true if a contender created at `czxid` may start work before it is recorded."""
        is_free = self.exists and not self.holder and not self.fields.get("hasLockDelay")
        return self.recipe == LOCK and is_free and self.mzxid < czxid

    def has_release(self, token: int) -> bool:
        return token in self._get("releasedTokens", list[object]())

    def granted(self, node: str, identity: str, timeout_s: float, token: int | None) -> Self:
        """Names a holder. Without `token`, the token is the zxid of the write."""
        stale = ("token", "value", "handingOverTo", "reason", "tenure")
        fields = {key: value for key, value in self.fields.items() if key not in stale}
        is_transition = bool(fields.get("node")) and fields.get("holderIdentity") != identity
        fields["leaderTransitions"] = self._get("leaderTransitions", 0) + is_transition
        fields.update(node=node, holderIdentity=identity, released=False, leaseDurationSeconds=math.ceil(timeout_s))
        fields["acquireTime"] = fields["renewTime"] = _wall_time()
        if token is not None:
            fields["token"] = token
        if self.recipe == ELECTION:
            fields["tenure"] = {"node": node}
        return replace(self, fields=fields)

    def released(self, token: int, cause: str, reason: str) -> Self:
        tokens = [*self._get("releasedTokens", list[object]()), token][-_RELEASES_MAX:]
        fields = {**self.fields, "released": True, "token": token, "reason": reason, "releasedTokens": tokens}
        fields.update(tenure={"node": self.holder, "cause": cause}, renewTime=_wall_time())
        return replace(self, fields=fields)

    def _get(self, key: str, default: _T) -> _T:
        value = self.fields.get(key)
        return value if isinstance(value, type(default)) else default


def _wall_time() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
