"""Stands in front of pebble, which has neither rate limits nor renewal information (ARI).

Orders are refused while the file `limited` exists. The first certificate is due at once.
"""

import base64
import http.client
import http.server
import json
import os
import ssl

first_certificate = []


class Handler(http.server.BaseHTTPRequestHandler):
    def read_body(self):
        return self.rfile.read(int(self.headers.get("content-length", 0)))

    def answer(self, status, body, headers=()):
        if isinstance(body, dict):
            body = json.dumps(body).encode()

        self.send_response(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body)


class Ca(Handler):
    def do_GET(self):
        request = self.read_body()

        if self.path.startswith("/renewal/"):
            first_certificate.append(self.path)
            year = 2001 if self.path == first_certificate[0] else 2101
            window = {"start": f"{year}-01-01T00:00:00Z", "end": f"{year}-01-02T00:00:00Z"}
            return self.answer(200, {"suggestedWindow": window}, [("retry-after", "21600")])

        if self.path == "/order-plz" and os.path.exists("limited"):
            problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many orders"}
            return self.answer(429, problem)

        context = ssl._create_unverified_context()
        pebble = http.client.HTTPSConnection("localhost", 14000, context=context)
        pebble.request(self.command, self.path, request or None, dict(self.headers))
        response = pebble.getresponse()
        body = response.read()

        if self.path == "/dir":
            body = json.loads(body) | {"renewalInfo": f"https://{self.headers['host']}/renewal"}
        if self.path == "/order-plz":
            order = json.loads(base64.urlsafe_b64decode(json.loads(request)["payload"] + "=="))
            if "replaces" in order:
                print("an order replaces a certificate", flush=True)
                body = json.loads(body) | {"replaces": order["replaces"]}
        self.answer(response.status, body, response.getheaders())

    do_HEAD = do_POST = do_GET


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("pebble.pem", "pebble.key")
ca = http.server.ThreadingHTTPServer(("", 14001), Ca)
ca.socket = tls.wrap_socket(ca.socket, server_side=True)
ca.serve_forever()
