"""The payment endpoint before the adoption, with kazoo's Lock. A random negative number identifies each grant."""

import os
import random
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


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()

    def do_POST(self) -> None:
        pay(int(self.path.split("/")[2]))
        self.do_GET()


client.start()
ThreadingHTTPServer(("127.0.0.1", int(os.environ["SERVER_PORT"])), Handler).serve_forever()
