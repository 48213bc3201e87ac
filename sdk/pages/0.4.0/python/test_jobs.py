import pytest
from kazoo.client import KazooClient
from quorate_locks import Lock, Stopped


def test_a_partitioned_holder_stops(quorate):
    link = quorate.link()
    client = KazooClient(link.connect, timeout=6)
    client.start()
    with pytest.raises(Stopped), Lock(client, "/locks/report").hold() as lease:
        link.cut()
        lease.stopping.wait(60)
        lease.check()
    client.stop()
