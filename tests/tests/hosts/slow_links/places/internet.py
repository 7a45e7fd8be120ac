"""The routers of homes, and the internet behind them, for kernels without netem.

    internet.py SERVER_PORT ROUTER_PORT MILLISECONDS LOSS_PERCENT

It runs on the server. Each board gets a random source port, as behind NAT, and each datagram is
delayed or lost, in both directions.
"""

import collections
import random
import select
import socket
import sys
import time

server_port, router_port, milliseconds, loss_percent = map(int, sys.argv[1:])

router = socket.socket(type=socket.SOCK_DGRAM)
router.bind(("", router_port))
sockets = {}
boards = {}
delayed = collections.deque()


def socket_of(board):
    if board not in sockets:
        sockets[board] = socket.socket(type=socket.SOCK_DGRAM)
        boards[sockets[board]] = board
    return sockets[board]


while True:
    wait = max(0, delayed[0][0] - time.monotonic()) if delayed else None
    readable, _, _ = select.select([router, *boards], [], [], wait)

    for source in readable:
        data, sender = source.recvfrom(2048)
        if source is router:
            way = socket_of(sender), ("127.0.0.1", server_port)
        else:
            way = router, boards[source]
        if random.uniform(0, 100) >= loss_percent:
            delayed.append((time.monotonic() + milliseconds / 1000, data, *way))

    while delayed and delayed[0][0] <= time.monotonic():
        _, data, outlet, receiver = delayed.popleft()
        try:
            outlet.sendto(data, socket.MSG_DONTWAIT, receiver)
        except OSError:
            pass  # The link is full or down, so this one is lost too.
