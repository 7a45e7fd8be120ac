"""Prints a number of the producer every three seconds."""

import time
from urllib.request import urlopen

while True:
    try:
        with urlopen("http://producer:5000/number", timeout=2) as response:
            print(response.read().decode(), end="")
    except OSError as error:
        print(f"no answer: {error}")

    time.sleep(3)
