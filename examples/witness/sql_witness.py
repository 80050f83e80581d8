#!/usr/bin/python3
"""A witness in an SQL database, as a model for one in any store with transactions (docs/witness.md).

    wolfpack quorum set --witness 'program:/usr/local/lib/sql_witness.py FILE'

It uses SQLite, so it serves nodes on one machine only. For real nodes, connect to a server at a third place instead.
"""

import base64
import json
import sqlite3
import sys
from typing import Any

BLOCK = 4096
BLOCKS = 32768


class Store:
    def __init__(self, path: str) -> None:
        self.db = sqlite3.connect(path, isolation_level=None)
        self.session = ""
        self.number = 0

    def open(self, session: str) -> dict[str, Any]:
        """Gives the session a new number: what its former process still sends is refused."""
        self.db.execute("CREATE TABLE IF NOT EXISTS blocks (place INTEGER PRIMARY KEY, data BLOB)")
        self.db.execute("CREATE TABLE IF NOT EXISTS sessions (name TEXT PRIMARY KEY, number INTEGER)")
        self.session = session
        self.number = self.newest() + 1
        self.db.execute("REPLACE INTO sessions VALUES (?, ?)", (session, self.number))
        return {"blocks": BLOCKS, "blank": not self.db.execute("SELECT 1 FROM blocks LIMIT 1").fetchone()}

    def newest(self) -> int:
        row = self.db.execute("SELECT number FROM sessions WHERE name = ?", (self.session,)).fetchone()
        return int(row[0]) if row else 0

    def read(self, first: int, count: int) -> dict[str, Any]:
        query = "SELECT place, data FROM blocks WHERE place >= ? AND place < ?"
        found = dict(self.db.execute(query, (first, first + count)))
        data = b"".join(found.get(place, bytes(BLOCK)) for place in range(first, first + count))
        return {"data": base64.b64encode(data).decode()}

    def write(self, first: int, data: bytes) -> dict[str, Any]:
        rows = [(first + at // BLOCK, data[at : at + BLOCK]) for at in range(0, len(data), BLOCK)]
        self.db.executemany("REPLACE INTO blocks VALUES (?, ?)", rows)
        return {}

    def answer(self, request: dict[str, Any]) -> dict[str, Any]:
        """One transaction, durable before its answer leaves."""
        with self.db:
            self.db.execute("BEGIN IMMEDIATE")
            if request["op"] == "open":
                return self.open(request["session"])
            if self.newest() != self.number:
                return {"error": "a newer session has replaced this one"}
            if request["op"] == "read":
                return self.read(request["first"], request["blocks"])
            if request["op"] == "write":
                return self.write(request["first"], base64.b64decode(request["data"]))
            return {}


def main() -> None:
    store = Store(sys.argv[1])
    for line in sys.stdin:
        try:
            answer = store.answer(json.loads(line))
        except sqlite3.Error as error:
            answer = {"error": str(error)}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
