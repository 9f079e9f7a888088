"""Writes a Proxmox backup to stdout, following vma_spec.txt of pve-qemu.

Usage: make_vma.py CONFIG DRIVE=FILE...
"""

import hashlib
import itertools
import os
import struct
import sys
from pathlib import Path

BLOCK = 4096
CLUSTER = 16 * BLOCK
FIXED_HEADER = 12288
UUID = bytes(range(16))


def header(config, drives):
    data = bytearray(FIXED_HEADER + 1)

    def add_blob(pointer, blob):
        struct.pack_into(">I", data, pointer, len(data) - FIXED_HEADER)
        data.extend(struct.pack("<H", len(blob)) + blob)

    add_blob(2044, b"qemu-server.conf\0")
    add_blob(3068, config)
    for device, (name, path) in enumerate(drives, 1):
        add_blob(4096 + 32 * device, f"drive-{name}\0".encode())
        struct.pack_into(">Q", data, 4104 + 32 * device, os.path.getsize(path))
    data.extend(bytes(-len(data) % 512))
    struct.pack_into(">4sI16s", data, 0, b"VMA", 1, UUID)
    struct.pack_into(">III", data, 48, FIXED_HEADER, len(data) - FIXED_HEADER, len(data))
    data[32:48] = hashlib.md5(data).digest()
    return data


def clusters(device, path):
    """Yields the block info and the non-zero blocks of each cluster."""
    size = os.path.getsize(path)
    next_data = -1
    with open(path, "rb", buffering=0) as file:
        for offset in range(0, size, CLUSTER):
            if next_data < offset:
                try:
                    next_data = file.seek(offset, os.SEEK_DATA)
                except OSError:
                    next_data = size
            mask = 0
            blocks = b""
            if next_data < offset + CLUSTER:
                for bit in range(16):
                    block = os.pread(file.fileno(), BLOCK, offset + bit * BLOCK).ljust(BLOCK, b"\0")
                    if block != bytes(BLOCK):
                        mask |= 1 << bit
                        blocks += block
            yield struct.pack(">HxBI", mask, device, offset // CLUSTER), blocks


def main():
    drives = [argument.split("=") for argument in sys.argv[2:]]
    sys.stdout.buffer.write(header(Path(sys.argv[1]).read_bytes(), drives))
    streams = [clusters(device, path) for device, (_, path) in enumerate(drives, 1)]
    interleaved = filter(None, itertools.chain.from_iterable(itertools.zip_longest(*streams)))
    while batch := list(itertools.islice(interleaved, 59)):
        infos = b"".join(info for info, _ in batch)
        data = b"".join(blocks for _, blocks in batch)
        extent = bytearray(struct.pack(">4s2xH16s16x472s", b"VMAE", len(data) // BLOCK, UUID, infos))
        extent[24:40] = hashlib.md5(extent).digest()
        sys.stdout.buffer.write(extent + data)


main()
