"""An HTTPS server for webhooks and aggregated APIs."""

import json
import ssl
import subprocess
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from api import encode


def certificate(*names):
    """Returns the content of a TLS Secret. The certificate is its own authority, as those of many operators are."""
    with tempfile.TemporaryDirectory() as folder:
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt -subj /CN=test"
        alternatives = "subjectAltName=" + ",".join(f"DNS:{name}" for name in names)
        subprocess.run([*command.split(), "-addext", alternatives], cwd=folder, check=True, capture_output=True)
        return {name: (Path(folder) / name).read_text() for name in ("tls.crt", "tls.key")}


def serve(address, secret, answer, client_authority=None):
    """Serves in the background. `answer` returns a code and JSON for a request. Returns the port."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def respond(self):
            self.body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
            code, body = answer(self)
            text = json.dumps(body).encode()
            self.send_response(code)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        do_GET = do_POST = do_DELETE = respond

        def log_message(self, *_):
            pass

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile("w") as file:
        print(secret["tls.crt"], secret["tls.key"], file=file, sep="\n", flush=True)
        tls.load_cert_chain(file.name)
    if client_authority:
        tls.load_verify_locations(cadata=client_authority)
        tls.verify_mode = ssl.CERT_OPTIONAL
    server = ThreadingHTTPServer(address, Handler)
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def admit(review, webhook):
    """Answers an AdmissionReview. `webhook` returns nothing, the text of a denial, or a JSON patch."""
    outcome = webhook(review["request"])
    response = {"uid": review["request"]["uid"], "allowed": not isinstance(outcome, str)}
    if isinstance(outcome, str):
        response["status"] = {"message": outcome}
    elif outcome:
        response |= {"patchType": "JSONPatch", "patch": encode(json.dumps(outcome))}
    return 200, {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}


def add(path, value):
    """Returns a JSON patch."""
    return [{"op": "add", "path": path, "value": value}]
