"""Answers each request with a random number, and the name of its container."""

import random
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        answer = f"{random.randint(1, 100)} from {socket.gethostname()}\n"

        self.send_response(200)
        self.end_headers()
        self.wfile.write(answer.encode())


ThreadingHTTPServer(("", 5000), Handler).serve_forever()
