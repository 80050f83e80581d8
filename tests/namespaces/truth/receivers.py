"""Receives notifications by HTTP, HTTPS and SMTP, and appends each to DIRECTORY/received as a line of JSON.

Usage: receivers.py DIRECTORY. While DIRECTORY/away exists, webhooks get status 503, and the
mailbox left@ is unknown. The webhook /gone always refuses; /small takes only a shortened message;
/limited asks for a pause after its first request.
"""

import email
import email.policy
import json
import os
import ssl
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

PAUSE_S = 8
first_requests: dict[str, float] = {}


def record(to: str, fields: dict[str, Any]) -> None:
    with open("received", "a", encoding="utf-8") as file:
        file.write(json.dumps({"to": to, **fields}) + "\n")


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path.startswith("/gone"):
            status = 410
        elif self.path == "/small" and "shortened" not in body["advice"]:
            status = 413
        elif self.path == "/limited" and time.time() < first_requests.setdefault(self.path, time.time()) + PAUSE_S:
            status = 429
            record(self.path, {"title": "too early"})
        elif os.path.exists("away"):
            status = 503
        else:
            status = 204
            record(self.path, {**body, "key": self.headers["X-Key"]})
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", str(PAUSE_S))
        self.end_headers()
        if status == 410:
            self.wfile.write(f"channel_is_archived: {self.path.replace('/', '%2F')}\n".encode())


class Mailbox:
    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:
        if address.startswith("left@") and os.path.exists("away"):
            return "550 5.1.1 User unknown"
        envelope.rcpt_tos.append(address)
        return "250 OK"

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
