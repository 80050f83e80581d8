"""Receives notifications by HTTP, HTTPS and SMTP, and appends each to DIRECTORY/received as a line of JSON.

Usage: receivers.py DIRECTORY. While DIRECTORY/away exists, webhooks get status 503.
"""

import email
import email.policy
import json
import os
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult


def record(to: str, fields: dict[str, Any]) -> None:
    with open("received", "a", encoding="utf-8") as file:
        file.write(json.dumps({"to": to, **fields}) + "\n")


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        away = os.path.exists("away")
        if not away:
            record(self.path, body)
        self.send_response(503 if away else 204)
        self.end_headers()


class Mailbox:
    async def handle_DATA(self, _server: Any, session: Any, envelope: Any) -> str:
        # The type stubs of Debian 13's mypy reject the default policy here.
        policy: Any = email.policy.default
        mail = email.message_from_bytes(envelope.content, policy=policy)
        record(",".join(envelope.rcpt_tos), {"title": str(mail["Subject"]), "tls": session.ssl is not None})
        return "250 OK"


def log_in(*arguments: Any) -> Any:
    return AuthResult(success=arguments[-1].password == b"MARKER/1", handled=False)


os.chdir(sys.argv[1])
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("cert.pem", "key.pem")
smtp: Any = Controller(
    Mailbox(), hostname="0.0.0.0", port=25, ready_timeout=60, server_hostname="lab", tls_context=tls, authenticator=log_in
)
smtp.start()
plain, secure = (ThreadingHTTPServer(("", port), Webhook) for port in (80, 443))
secure.socket = tls.wrap_socket(secure.socket, server_side=True)
threading.Thread(target=secure.serve_forever).start()
record("", {"title": "listening"})
plain.serve_forever()
