"""Sends a forged VXLAN packet from the mock LAN's pc to the guest db, and prints 1 if it arrives, else 0.

Run it in db's network namespace, with the network's VNI as the argument.
"""

import select
import socket
import struct
import subprocess
import sys

PORT = 9999


def udp_packet(source, destination, port, payload):
    datagram = struct.pack("!4H", PORT, port, 8 + len(payload), 0) + payload
    words = [0x4500, 20 + len(datagram), 0, 0, 0x4011, 0]
    words += struct.unpack("!4H", socket.inet_aton(source) + socket.inet_aton(destination))
    words[5] = -sum(words) % 0xFFFF
    return struct.pack("!10H", *words) + datagram


receiver = socket.socket(type=socket.SOCK_DGRAM)
receiver.bind(("10.1.0.11", PORT))
vxlan = b"\x08\0\0\0" + int(sys.argv[1]).to_bytes(3, "big") + b"\0"
ethernet = bytes.fromhex("0a504e000001 020000000002 0800")
frame = vxlan + ethernet + udp_packet("10.1.0.10", "10.1.0.11", PORT, b"forged")
sender = ["nsenter", "--net=/run/netns/pc", "socat", "-u", "-", "IP4-SENDTO:192.168.1.11:255"]
subprocess.run(sender, input=udp_packet("192.168.1.10", "192.168.1.11", 4789, frame), check=True)
readable, _, _ = select.select([receiver], [], [], 0.5)
print(len(readable))
