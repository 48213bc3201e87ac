"""kazoo's recipes, with two clients where two are needed.

Its other locks, its elections and barriers have their tests in tests/compatibility/recipes, beside ours.
"""

import threading
import time

from script import close, connect, step

a = connect()
b = connect()


def together(call):
    """Runs `call` in a thread; the returned function waits for it."""
    result = []
    thread = threading.Thread(target=lambda: result.append(call()), daemon=True)
    thread.start()

    def wait():
        thread.join(20)
        return result[0] if result else "not in time"

    return wait


def until(condition):
    deadline = time.monotonic() + 20
    while not condition():
        if time.monotonic() > deadline:
            raise RuntimeError("not in time")


# Lock.
mine, theirs = a.Lock("/lock", "a"), b.Lock("/lock", "b")
step("a locks", mine.acquire)
step("b tries", theirs.acquire, blocking=False)
step("b waits a little", theirs.acquire, timeout=0.3)
waiting = together(lambda: theirs.acquire(timeout=20))
until(lambda: len(a.get_children("/lock")) == 2)
step("contenders", mine.contenders)
step("a unlocks", mine.release)
step("b has it", waiting)
step("b unlocks", theirs.release)
step("nobody", mine.contenders)

# Counter.
counter = a.Counter("/counter")
counter += 5
counter -= 2
other = b.Counter("/counter")
other += 10
step("counter", lambda: counter.value)
step("counter before", lambda: counter.pre_value)
typed = a.Counter("/float", default=1.5)
typed += 2.25
step("float counter", lambda: typed.value)

# Queues.
queue = a.Queue("/queue")
for value, priority in ((b"late", 200), (b"first", 50), (b"second", 100)):
    step("put", queue.put, value, priority)
step("length", lambda: len(queue))
step("taken", lambda: [b.Queue("/queue").get(), queue.get(), queue.get(), queue.get()])
locking = a.LockingQueue("/locking")
step("put all", locking.put_all, [b"1", b"2"])
step("get", locking.get, 5)
step("holds", locking.holds_lock)
step("the other gets the next", lambda: b.LockingQueue("/locking").get(5))
step("consume", locking.consume)
step("length", lambda: len(locking))

# Party.
party = [client.Party("/party", name) for client, name in ((a, "a"), (b, "b"))]
for one in party:
    one.join()
step("party", lambda: sorted(party[0]))
party[1].leave()
step("party after", lambda: sorted(party[0]))
shallow = a.ShallowParty("/shallow", "a")
shallow.join()
step("shallow party", lambda: list(shallow))

# Partitioner.
partitions = [
    client.SetPartitioner("/partition", set=(1, 2, 3), identifier=name, time_boundary=0.5)
    for client, name in ((a, "a"), (b, "b"))
]


def allocate(one):
    deadline = time.monotonic() + 20
    while not one.acquired:
        if one.failed or time.monotonic() > deadline:
            return ["failed"]
        if one.release:
            one.release_set()
        elif one.allocating:
            one.wait_for_acquire(1)
    return list(one)


allocating = [together(lambda one=one: allocate(one)) for one in partitions]
step("partitions", lambda: sorted(part for one in allocating for part in one()))
for one in partitions:
    one.finish()

close(b)
close(a)
