"""The service before the adoption, with kazoo's recipes. A random negative number identifies each grant."""

import os
import random
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
from kazoo.client import KazooClient

client = KazooClient(os.environ["QUORATE_SERVER"], timeout=10)


def query(sql: str, *parameters: int) -> list[int]:
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as connection:
        return [row[0] for row in connection.execute(sql, parameters)]


def pay(order: int) -> None:
    grant = -random.getrandbits(62)
    with client.Lock(f"/billing/orders/{order}"):
        if query("SELECT claim_order(%s, %s)", order, grant)[0]:
            query("SELECT charge_order(%s, %s)", order, grant)


def lead() -> None:
    grant = -random.getrandbits(62)
    while True:
        for order in query("SELECT due_orders(%s)", grant):
            pay(order)
        time.sleep(1)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()

    def do_POST(self) -> None:
        pay(int(self.path.split("/")[2]))
        self.do_GET()


client.start()
server = ThreadingHTTPServer(("127.0.0.1", int(os.environ["SERVER_PORT"])), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
client.Election("/billing/leader").run(lead)
