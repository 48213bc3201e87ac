"""Shared state by the recipes of kazoo: a command a line, an answer a line."""

import sys
import time

from kazoo.client import KazooClient

client = KazooClient(hosts=sys.argv[1])
client.start(timeout=60)


def until(path):
    while not client.exists(path):
        time.sleep(0.01)


def put(path, priority, item):
    client.Queue(path).put(item.encode(), int(priority))
    return "put"


def held(path):
    client.Barrier(path).create()
    until("/seen")
    return client.Barrier(path).remove()


COMMANDS = {"put": put, "hold": held}

for line in sys.stdin:
    verb, *arguments = line.split()
    print(verb, COMMANDS[verb](*arguments), flush=True)
client.stop()
