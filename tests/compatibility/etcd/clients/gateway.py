"""Prints what etcd3gw is answered, as JSON over HTTP, by the first of the servers that the argument names."""

import itertools
import sys
from pprint import pformat
from urllib.parse import urlsplit

import etcd3gw

url = urlsplit(sys.argv[1].split(",")[0])
client = etcd3gw.client(url.hostname, url.port)
print("put", client.put("k/a", "1"))
events, cancel = client.watch_prefix("k/", start_revision=1)
print("create", client.create("k/b", "2"), client.create("k/b", "3"))
print("replace", client.replace("k/a", "1", "4"), client.replace("k/a", "1", "5"))
# pformat sorts the fields, whose order means nothing in JSON.
print("get", pformat(client.get_prefix("k/", sort_order="descend", sort_target="key")), client.get("none"))
print("delete", client.delete("k/b"), client.delete("k/b"))

first, second = client.lock("lock"), client.lock("lock")
print("lock", first.acquire(), second.acquire(), first.refresh(), first.release(), second.acquire())
print("members", len(client.members()))

# The last event is that of this lease's end.
lease = client.lease(3)
client.put("k/leased", "6", lease)
print("lease", lease.refresh(), lease.keys())
for event in itertools.islice(events, 6):
    event["kv"]["lease"] = event["kv"].get("lease") == str(lease.id)
    print("event", pformat(event, width=200))
cancel()
print("ended", lease.ttl(), lease.refresh())
