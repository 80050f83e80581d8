"""Ordinary clients: libcurl, libpq and redis-py, with their default timeouts.

Each argument is NAME=URL. Two threads ask it every 20 ms, on an open connection and on new ones.
Once /run/clients.end exists and all have had another answer, each NAME gets a line with the longest
silence of both threads in seconds, their failed requests, and the refused connections among those.
"""

import os
import sys
import threading
import time
from importlib import import_module
from typing import Any, Callable

PATIENCE = 60
Link = tuple[Callable[[], Any], Callable[[], Any]]


def connect(url: str) -> Link:
    """Returns a function that asks once, and one that closes."""
    if url.startswith("postgresql:"):
        session = import_module("psycopg2").connect(url)
        session.autocommit = True
        return lambda: session.cursor().execute("INSERT INTO t VALUES (1)"), session.close
    if url.startswith("redis:"):
        pool = import_module("redis").from_url(url)
        return lambda: pool.incr("n"), pool.connection_pool.disconnect
    curl = import_module("pycurl").Curl()
    for option, value in (curl.URL, url), (curl.WRITEFUNCTION, len), (curl.FAILONERROR, 1):
        curl.setopt(option, value)
    return curl.perform, curl.close


class Client(threading.Thread):
    def __init__(self, url: str, stays: bool) -> None:
        super().__init__(daemon=True)
        self.url, self.stays = url, stays
        self.answered = self.silence = 0.0
        self.failed = self.refused = 0
        self.start()

    def run(self) -> None:
        link = None
        while True:
            keeps = self.stays
            try:
                link = link or connect(self.url)
                link[0]()
                now = time.monotonic()
                self.silence, self.answered = max(self.silence, now - (self.answered or now)), now
            except Exception as error:
                keeps = False
                self.failed += 1
                self.refused += "refused" in str(error) or "Failed to connect" in str(error)
            if link and not keeps:
                link[1]()
                link = None
            time.sleep(0.02)


def await_answers(clients: list[Client]) -> None:
    began = time.monotonic()
    while any(c.answered < began for c in clients) and time.monotonic() < began + PATIENCE:
        time.sleep(0.05)
    for client in clients:
        if client.answered < began:
            client.silence = float("inf")


def main() -> None:
    urls = dict(argument.split("=", 1) for argument in sys.argv[1:])
    pairs = {name: (Client(url, True), Client(url, False)) for name, url in urls.items()}
    clients = [client for pair in pairs.values() for client in pair]
    await_answers(clients)
    for client in clients:
        client.silence, client.failed, client.refused = 0.0, 0, 0
    os.mknod("/run/clients.ready")
    while not os.path.exists("/run/clients.end"):
        time.sleep(0.05)
    await_answers(clients)
    for name, (kept, new) in pairs.items():
        print(name, kept.silence, new.silence, kept.failed + new.failed, kept.refused + new.refused, flush=True)
    # A thread may hang in its library.
    os._exit(0)


main()
