"""Prints what answers on ports, as lines of the form `FACT = VALUE`.

usage: probe_ports.py 'NAME=ADDRESS...' 'PORT/PROTOCOL...'
"""

import socket
import sys
import threading

KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def answer_of(address, port, protocol):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET

    with socket.socket(family, KINDS[protocol]) as client:
        client.settimeout(1)
        client.connect((address, int(port)))
        client.send(b"GET / HTTP/1.0\r\n\r\n")

        answer = client.makefile("rb").read() if protocol == "tcp" else client.recv(100)
        return answer.decode().rpartition("\n")[2]


def probe(name, address, port):
    try:
        answer = answer_of(address, *port.split("/"))
    except OSError:
        answer = None
    sys.stdout.write(f"port {port} {name} = {answer or 'closed'}\n")


for named_address in sys.argv[1].split():
    for port in sys.argv[2].split():
        threading.Thread(target=probe, args=(*named_address.split("="), port)).start()
