"""Rule 9: a program is adopted one instance at a time, with no option, beside a plain lock or a release."""

import functools

from cells import check_empty
from holders import IMPLEMENTATIONS

# The driver and its options for each plain counterpart.
PLAIN_LOCKS = {"kazoo": ("python", "plain"), "go_zookeeper": ("go", "plain"), "curator": ("java", "plain")}
PLAIN_ELECTIONS = {
    "kazoo": ("python", "plain", "plain-election"),
    "go_zookeeper": ("go", "plain"),
    "selector": ("java", "plain", "plain-selector"),
    "latch": ("java", "plain", "plain-latch"),
}


def pass_on(holder, successor):
    successor.expect_nothing(for_s=1)
    holder.finish()
    successor.expect("start")


def beside_plain(cell, recipe, plain):
    """Each waits for the other."""
    driver, *options = plain
    first = cell.hold(*recipe)
    second = cell.queue_up(*options, implementation=driver)
    if cell.servers.is_quorate:
        assert [it["state"] for it in cell.quorate("who")] == ["holds", "waits"]
    pass_on(first, second)
    third = cell.queue_up(*recipe, implementation=cell.implementation)
    pass_on(second, third)
    third.finish()
    check_empty(cell)


def beside_released(cell, recipe):
    """Each implementation hands over to one of the release, and back. The release's CLI stands for its Rust."""
    released = ["python", "go", "java", "cli", "asyncio", "cli"]
    holder = cell.hold(*recipe, "released", implementation="go")
    for current, earlier in zip(IMPLEMENTATIONS, released, strict=True):
        waiters = [cell.queue_up(*recipe, implementation=current)]
        waiters.append(cell.queue_up(*recipe, "released", implementation=earlier))
        for waiter in waiters:
            pass_on(holder, waiter)
            holder = waiter
    holder.finish()


ADOPTION = {}
for name, recipe, counterparts in [("lock", [], PLAIN_LOCKS), ("election", ["elect"], PLAIN_ELECTIONS)]:
    ADOPTION[f"{name}_beside_released-all"] = functools.partial(beside_released, recipe=recipe), "all"
    for counterpart, plain in counterparts.items():
        scenario = functools.partial(beside_plain, recipe=recipe, plain=plain)
        # Python's two interfaces share their requests.
        ADOPTION |= {f"{name}_beside_{counterpart}-{it}": (scenario, it) for it in IMPLEMENTATIONS if it != "asyncio"}
