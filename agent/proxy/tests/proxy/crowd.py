"""Puts an honest load on a proxy in a test, and counts what it cuts off.

    crowd.py application PORT
    crowd.py run SECONDS VISITORS_PER_SECOND WEBSOCKETS ADDRESS PORT NAME NETWORK

Each visitor loads a page with 60 images over HTTP/2, and then stays connected like a browser. The
application takes 200 ms for an image. Meanwhile, uploads and downloads run for the whole time, and
each WebSocket exchanges a message every five seconds. The clients have the addresses NETWORK.1 to
NETWORK.250. `run` prints JSON.
"""

import asyncio
import collections
import itertools
import json
import random
import resource
import ssl
import statistics
import struct
import sys
import time

IMAGES = 60
IMAGE = b"HTTP/1.1 200 OK\r\nContent-Length: 2000\r\n\r\n" + bytes(2000)
TRANSFERS = 3
# A transfer moves one piece in each step, which is 1.3 MB/s.
PIECE = bytes(65536)
STEP_SECONDS = 0.05
WEBSOCKETS_AT_ONCE = 20
MESSAGE = bytes(1000)
MESSAGE_SECONDS = 5
TIMEOUT_SECONDS = 30
DATA, HEADERS, RESET, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def field(first_byte, value):
    return bytes([first_byte, len(value)]) + value.encode()


def tls_context(protocol):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    return context


class Crowd:
    def __init__(self, address, port, name, network):
        self.proxy = (address, int(port))
        self.name = name
        self.sources = itertools.cycle(f"{network}.{it}" for it in range(1, 251))
        self.contexts = {it: tls_context(it) for it in ["h2", "http/1.1"]}
        self.counts = collections.Counter()
        self.page_seconds = []
        self.idle = []

    async def connect(self, protocol):
        source = (next(self.sources), 0)
        tls = self.contexts[protocol]
        return await asyncio.open_connection(*self.proxy, ssl=tls, server_hostname=self.name, local_addr=source)

    async def request(self, line, rest=""):
        reader, writer = await self.connect("http/1.1")
        writer.write(f"{line} HTTP/1.1\r\nHost: {self.name}\r\n{rest}\r\n".encode())
        return reader, writer

    async def count(self, kind, work, seconds):
        self.counts[kind] += 1
        try:
            await asyncio.wait_for(work, seconds + TIMEOUT_SECONDS)
        except (OSError, EOFError, AssertionError):
            self.counts[f"{kind}_lost"] += 1

    async def visit(self):
        started_at = time.monotonic()
        reader, writer = await self.connect("h2")
        head = b"\x82\x87" + field(4, "/image") + field(1, self.name)
        requests = [frame(HEADERS, END_HEADERS | END_STREAM, 2 * it + 1, head) for it in range(IMAGES)]
        window = frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 15 << 20))
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0) + window + b"".join(requests))

        missing = IMAGES
        while missing:
            head = await reader.readexactly(9)
            payload = await reader.readexactly(int.from_bytes(head[:3], "big"))
            kind, flags = head[3:5]

            # The first byte is the status 200 in the static table.
            assert kind != RESET and (kind != HEADERS or payload.startswith(b"\x88"))
            if kind == SETTINGS and not flags & ACK:
                writer.write(frame(SETTINGS, ACK, 0))
            missing -= kind == DATA and flags & END_STREAM

        self.page_seconds.append(time.monotonic() - started_at)
        self.idle.append(writer)

    async def upload(self, steps):
        reader, writer = await self.request("POST /upload", f"Content-Length: {steps * len(PIECE)}\r\n")
        for _ in range(steps):
            writer.write(PIECE)
            await writer.drain()
            await asyncio.sleep(STEP_SECONDS)
        assert b" 200" in await reader.readline()

    async def download(self, steps):
        reader, writer = await self.request(f"GET /download/{steps}")
        assert b" 200" in await reader.readuntil(b"\r\n\r\n")
        for _ in range(steps):
            await reader.readexactly(len(PIECE))
            await asyncio.sleep(STEP_SECONDS)
        writer.close()

    async def chat(self, opened, ended):
        try:
            reader, writer = await self.request("GET /socket", "Connection: upgrade\r\nUpgrade: websocket\r\n")
            assert b" 101" in await reader.readuntil(b"\r\n\r\n")
        finally:
            opened.set()

        await asyncio.sleep(random.uniform(0, MESSAGE_SECONDS))
        while True:
            writer.write(MESSAGE)
            await reader.readexactly(len(MESSAGE))
            if ended.is_set():
                return
            await asyncio.sleep(MESSAGE_SECONDS)

    async def run(self, seconds, visitors_per_second, websockets):
        ended = asyncio.Event()
        steps = int(seconds / STEP_SECONDS)

        async with asyncio.TaskGroup() as group:
            for _ in range(websockets // WEBSOCKETS_AT_ONCE):
                batch = [asyncio.Event() for _ in range(WEBSOCKETS_AT_ONCE)]
                for opened in batch:
                    group.create_task(self.count("websockets", self.chat(opened, ended), 600))
                for opened in batch:
                    await opened.wait()

            for _ in range(TRANSFERS):
                group.create_task(self.count("transfers", self.upload(steps), 3 * seconds))
                group.create_task(self.count("transfers", self.download(steps), 3 * seconds))

            started_at = time.monotonic()
            for number in range(seconds * visitors_per_second):
                await asyncio.sleep(started_at + number / visitors_per_second - time.monotonic())
                group.create_task(self.count("pages", self.visit(), 0))
            ended.set()

        lost = {f"{it}_lost": self.counts[f"{it}_lost"] for it in ["pages", "transfers", "websockets"]}
        return dict(self.counts) | lost | {"page_seconds": statistics.median(self.page_seconds or [0])}


async def answer(reader, writer):
    while True:
        head = await reader.readuntil(b"\r\n\r\n")
        path = head.split(b" ", 2)[1]

        if path == b"/image":
            asyncio.get_running_loop().call_later(0.2, writer.write, IMAGE)
        elif path == b"/socket":
            writer.write(b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
            while True:
                writer.write(await reader.readexactly(len(MESSAGE)))
        elif path.startswith(b"/download/"):
            steps = int(path.split(b"/")[2])
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (steps * len(PIECE)))
            for _ in range(steps):
                writer.write(PIECE)
                await writer.drain()
        else:
            length = head.lower().partition(b"content-length:")[2].split()[:1]
            for _ in range(int(*length) // len(PIECE)):
                await reader.readexactly(len(PIECE))
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


async def serve_application(port):
    async def serve(reader, writer):
        try:
            await answer(reader, writer)
        except (OSError, EOFError):
            writer.close()

    server = await asyncio.start_server(serve, "0.0.0.0" if port else "127.0.0.1", port, backlog=4096)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


_, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
match sys.argv[1:]:
    case ["application", port]:
        asyncio.run(serve_application(int(port)))
    case ["run", seconds, visitors_per_second, websockets, *target]:
        load = Crowd(*target).run(int(seconds), int(visitors_per_second), int(websockets))
        print(json.dumps(asyncio.run(load)))
    case _:
        sys.exit(__doc__)
