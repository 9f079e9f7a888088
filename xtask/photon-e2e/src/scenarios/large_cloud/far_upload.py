"""The two ends of an upload over a long distance.

`sink PORT` discards request bodies. `relay PORT TARGET_PORT` forwards TCP on loopback, with a round trip of 100 ms.
"""

import asyncio
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

DELAY_S = 0.05
CHUNK_BYTES = 1 << 18
QUEUED_CHUNKS_MAX = 4096


class Sink(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        remaining = int(self.headers["Content-Length"])
        while remaining > 0 and (chunk := self.rfile.read(min(remaining, CHUNK_BYTES))):
            remaining -= len(chunk)
        self.send_response(400 if remaining else 204)
        self.end_headers()


async def copy_late(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(QUEUED_CHUNKS_MAX)

    async def receive() -> None:
        while chunk := await reader.read(CHUNK_BYTES):
            await queue.put((time.monotonic() + DELAY_S, chunk))
        await queue.put((0, b""))

    async def send() -> None:
        while (entry := await queue.get())[1]:
            await asyncio.sleep(entry[0] - time.monotonic())
            writer.write(entry[1])
            await writer.drain()
        writer.close()

    await asyncio.gather(receive(), send())


async def relay(port: int, target_port: int) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target_port)
        await asyncio.gather(copy_late(reader, far_writer), copy_late(far_reader, writer))

    server = await asyncio.start_server(serve, "127.0.0.1", port)
    await server.serve_forever()


if sys.argv[1] == "sink":
    ThreadingHTTPServer(("", int(sys.argv[2])), Sink).serve_forever()
else:
    asyncio.run(relay(int(sys.argv[2]), int(sys.argv[3])))
