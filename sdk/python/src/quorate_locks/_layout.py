"""Version 1 of the znode layout (docs/reference/lock-layout.md): contenders' names and the record. No I/O."""

import functools
import hashlib
import itertools
import json
import math
import re
import shlex
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, NamedTuple, Self

from ._errors import IncompatiblePath

LOCK, ELECTION = "lock", "election"
REQUEST = re.compile(r"__(REVOKE|TRANSFER|TAKE_OVER)__(?: |\Z)(.*)", re.DOTALL)
MARKED = re.compile(r"_c_[0-9a-f]{32}-")
# The text between the mark and the sequence number, for each explicit naming.
NAMINGS = {
    LOCK: {"curator": "lock-", "kazoo": "__lock__", "java-recipe": "x-{session}-"},
    ELECTION: {"latch": "latch-", "selector": "lock-", "kazoo": "__lock__"},
}
# Without a naming, a contender also has a companion, which kazoo waits for.
_DEFAULTS = {LOCK: "lock-", ELECTION: "latch-{key:010}-lock-"}
_COMPANION = "kazoo-__lock__"

_IS_COMPANION = re.compile(MARKED.pattern + _COMPANION + r"-?[0-9]+")
_KEY = re.compile(r"[0-9]{10}")
_NUMBERED = re.compile(r"(?:(?:^|[^A-Za-z])(lock|latch|lease)-|__(lock|rlock|READ|WRIT)__)?-?([0-9]{9,10})\Z")
_HASH = re.compile(r"[0-9a-fA-F]{32}")
_EXCLUSIVE = re.compile(MARKED.pattern + r"(?:lock-|__lock__|x--?[0-9]+-)[0-9]{10}")
# Other libraries' contenders, and the namings that they wait for. The first match counts.
_FOREIGN = [
    (re.compile(MARKED.pattern + r"lock-[0-9]{10}$"), ("curator", "selector", "kazoo")),  # go-zookeeper, or Quorate
    (MARKED, ()),
    (re.compile(r".*__lock__[0-9]{10}$"), ("kazoo",)),
    (re.compile(r"(.*-)?lock-[0-9]{10}$"), ("curator", "selector")),
    (re.compile(r"(.*-)?latch-[0-9]{10}$"), ("latch",)),
    (re.compile(r"x--?[0-9a-f]+-[0-9]{10}$"), ("curator", "selector", "java-recipe")),
]
_RECIPES = {"lock": None, "latch": ELECTION, "lease": "semaphore"}
_RELEASES_MAX = 8


class Child(NamedTuple):
    number: int
    name: str
    # A child of an unknown library is a contender only if it is ephemeral.
    is_known: bool
    # The only recipe that has such children, if there is one.
    recipe: str | None
    # The namings that this contender waits for, if it is known to ignore others.
    sees: tuple[str, ...]
    # The number by which Curator's LeaderLatch sorts this child, or 0.
    key: int


def tag_of_identity(identity: str) -> str:
    """Returns the first half of a mark, by which a predecessor recognizes an identity that it has read before."""
    return hashlib.sha256(identity.encode()).hexdigest()[:16]


def tag_of_name(name: str) -> str:
    return name.removeprefix("_c_")[:16]


def prefixes(recipe: str, naming: str | None, mark: str, session: int, children: list[Child]) -> list[str]:
    """Returns the names to create, without their numbers: the contender's, and then any companion's."""
    if naming:
        return [mark + NAMINGS[recipe][naming].format(session=session)]
    return [mark + _DEFAULTS[recipe].format(key=max((it.key for it in children), default=0)), mark + _COMPANION]


def is_in_latch_order(ahead: list[Child], name: str) -> bool:
    """Returns true if a LeaderLatch sorts the candidate `name` behind `ahead`, and before all later children."""
    own = _child(name)
    return own is not None and own.key == _key(name) and all(it.key <= own.key for it in ahead)


def _key(name: str) -> int:
    _, latch, text = name.rpartition("latch-")
    return int(match[0]) if latch and (match := _KEY.match(text)) else 0


def is_hash(name: str) -> bool:
    """Returns true for the name of a kazoo semaphore's holder. Unless it is ephemeral, the child is a nested lock."""
    return len(name) == 32 and bool(_HASH.fullmatch(name))


@functools.lru_cache(maxsize=4096)
def _child(name: str) -> Child | None:
    # The longest match has 20 characters.
    if not (match := _NUMBERED.search(name, max(0, len(name) - 20))) or _IS_COMPANION.fullmatch(name):
        return None
    word = match[1] or match[2]
    sees = next((namings for pattern, namings in _FOREIGN if pattern.match(name)), ())
    number, key, recipe = int(match[3]), _key(name), _RECIPES.get(word, "read-write-lock") if word else None
    # A candidate whose key is too high never leads. Copying that key would make every other candidate join again.
    return Child(number, name, word is not None, recipe, sees, key if key <= number else 0)


def is_contender(name: str) -> bool:
    """Returns true for the znode of a known library's lock or election."""
    return bool((child := _child(name)) and (child.is_known or child.sees))


def queue(path: str, names: list[str], record: Record) -> list[Child]:
    """Returns the numbered children in order, except companions. Raises if a child belongs to another recipe."""
    children = []
    for name in names:
        if name in ("leases", "lease_holder") or is_hash(name):
            raise IncompatiblePath(f"{path} is used by a semaphore or lease (its child {name}): choose another path")
        if child := _child(name):
            recipe = child.recipe
            # A misplaced Quorate contender withdraws when it finds the record, so it is only waited for.
            if recipe not in (None, record.recipe) and not (record.exists and MARKED.match(name)):
                raise IncompatiblePath(f"{path} is used by the recipe {recipe} (its child {name}): choose another path")
            children.append(child)
    return sorted(children)


def successor(children: list[Child], name: str) -> str | None:
    """Returns the child directly behind `name`, if a release may grant it the lock."""
    behind = next((second.name for first, second in itertools.pairwise(children) if first.name == name), "")
    return behind if _EXCLUSIVE.fullmatch(behind) else None


def mismatch(children: list[Child], naming: str) -> str | None:
    """Returns a contender that may not wait for an explicit naming."""
    return next((it.name for it in children if it.sees and naming not in it.sees), None)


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
        except ValueError, TypeError, KeyError, RecursionError:
            problem = f"{path} holds data that is not a lock's record, such as the IP address that Curator writes"
            advice = f"if no program needs it, clear it with `quorate set {shlex.quote(path)} ''`"
            raise IncompatiblePath(f"{problem}: {advice}") from None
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
    def identity(self) -> str:
        return self._get("holderIdentity", "")

    @property
    def has_lock_delay(self) -> bool:
        return bool(self.fields.get("hasLockDelay"))

    @property
    def token(self) -> int:
        return self._get("token", self.mzxid)

    @property
    def request(self) -> object:
        tenure = self._get("tenure", dict[str, object]())
        return tenure.get("request") if tenure.get("node") == self.holder else None

    def admits(self, czxid: int) -> bool:
        """Returns true if a contender created at `czxid` may start work before it is recorded."""
        is_free = self.exists and not self.holder and not self.has_lock_delay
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
        return type(self)(self.recipe, fields, self.version, self.mzxid)

    def released(self, token: int, cause: str, reason: str) -> Self:
        tokens = [*self._get("releasedTokens", list[object]()), token][-_RELEASES_MAX:]
        fields = {**self.fields, "released": True, "token": token, "reason": reason, "releasedTokens": tokens}
        fields.update(tenure={"node": self.holder, "cause": cause}, renewTime=_wall_time())
        return type(self)(self.recipe, fields, self.version, self.mzxid)

    def killed(self) -> Self:
        tenure = self._get("tenure", dict[str, object]())
        tenure = {**(tenure if tenure.get("node") == self.holder else {}), "node": self.holder, "cause": "killed"}
        fields = {**self.fields, "token": self.token, "tenure": tenure}
        return type(self)(self.recipe, fields, self.version, self.mzxid)

    def _get[T](self, key: str, default: T) -> T:
        value = self.fields.get(key)
        return value if isinstance(value, type(default)) else default


def _wall_time() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
