"""Passes one connection on with a delay in each direction, for kernels without netem.

    delay.py LISTEN_PORT ADDRESS PORT MILLISECONDS

It delays the windows of HTTP/2, but not those of TCP.
"""

import queue
import socket
import sys
import threading
import time

listen_port, address, port, milliseconds = sys.argv[1:]


def read(source, delayed):
    while data := source.recv(1 << 18):
        delayed.put((time.monotonic() + int(milliseconds) / 1000, data))
    delayed.put(None)


def write(target, delayed):
    for due, data in iter(delayed.get, None):
        time.sleep(max(0, due - time.monotonic()))
        target.sendall(data)
    target.shutdown(socket.SHUT_WR)


with socket.create_server(("127.0.0.1", int(listen_port))) as listener:
    client, _ = listener.accept()
server = socket.create_connection((address, int(port)))

for source, target in [(client, server), (server, client)]:
    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    delayed = queue.Queue(4096)
    threading.Thread(target=read, args=(source, delayed)).start()
    threading.Thread(target=write, args=(target, delayed)).start()
