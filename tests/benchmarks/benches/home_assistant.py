"""Uses Home Assistant as a browser does, at https://hub.local. Any failure ends the program."""

import asyncio
import os
import ssl

import aiohttp

SITE = "https://hub.local"
TOKEN_FILE = "/visitor/token"


async def create_owner(session):
    client = {"client_id": SITE + "/"}
    owner = {"name": "Ann", "username": "ann", "password": os.urandom(8).hex(), "language": "en"}
    created = await session.post("/api/onboarding/users", json=owner | client)

    grant = {"grant_type": "authorization_code", "code": (await created.json())["auth_code"]}
    tokens = await session.post("/auth/token", data=grant | client)
    with open(TOKEN_FILE, "w") as file:
        file.write((await tokens.json())["access_token"])


async def receive_own_event(session, token):
    socket = await session.ws_connect("/api/websocket")
    greeting = await socket.receive_json()
    await socket.send_json({"type": "auth", "access_token": token})
    assert (await socket.receive_json())["type"] == "auth_ok"

    await socket.send_json({"id": 1, "type": "subscribe_events", "event_type": "doorbell"})
    assert (await socket.receive_json())["success"]
    await session.post("/api/events/doorbell", headers={"Authorization": "Bearer " + token})
    assert (await socket.receive_json())["event"]["event_type"] == "doorbell"

    await socket.send_json({"id": 2, "type": "auth/refresh_tokens"})
    [login] = (await socket.receive_json())["result"]
    print(f"version {greeting['ha_version']} has sent an event to {login['last_used_ip']}")


async def visit():
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile="/visitor/ca.pem"))
    async with aiohttp.ClientSession(SITE, connector=connector, raise_for_status=True) as session:
        if not os.path.exists(TOKEN_FILE):
            await create_owner(session)

        assert "Home Assistant" in await (await session.get("/")).text()
        with open(TOKEN_FILE) as file:
            await receive_own_event(session, file.read())


asyncio.run(asyncio.wait_for(visit(), 60))
