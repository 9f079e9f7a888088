"""Forwards 127.0.0.1:9100 to S3. While the file `hold` exists, holds chunk uploads and creates the file `held`."""

import asyncio
import contextlib
import re
from pathlib import Path


async def forward(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(1 << 16):
            while re.match(rb"PUT \S*/chunks/", data) and Path("hold").exists():
                Path("held").touch()
                await asyncio.sleep(0.05)
            writer.write(data)
            await writer.drain()


async def serve(client_reader, client_writer):
    server_reader, server_writer = await asyncio.open_connection("127.0.0.1", 9000)
    await asyncio.gather(forward(client_reader, server_writer), forward(server_reader, client_writer))


async def main():
    server = await asyncio.start_server(serve, "127.0.0.1", 9100)
    await server.serve_forever()


asyncio.run(main())
