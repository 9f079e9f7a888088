"""Has libvirt do what the benchmark says, a command a line, and answers each with the microseconds that it took.

A guest is its name, under which its console is written into a folder, and its memory in MiB.
"""

import sys
import time

import libvirt

kernel, initrd, seed, arguments, folder = sys.argv[1:]
connection = libvirt.open("qemu+unix:///system?socket=/run/libvirt/libvirt-sock")


def domain(name, mib):
    return f"""<domain type="qemu"><name>{name}</name><memory unit="MiB">{mib}</memory><vcpu>1</vcpu>
<os><type arch="x86_64" machine="q35">hvm</type><kernel>{kernel}</kernel><initrd>{initrd}</initrd>
<cmdline>{arguments}</cmdline></os><features><acpi/></features><cpu mode="maximum"/><devices>
<disk type="file"><driver name="qemu" type="raw"/><source file="{seed}"/><target dev="vda" bus="virtio"/>
<readonly/><shareable/></disk><serial type="file"><source path="{folder}/{name}.log"/></serial><memballoon model="none"/></devices></domain>"""


def start(name, mib):
    connection.createXML(domain(name, mib), 0)


def prepare(name, mib):
    connection.createXML(domain(name, mib), libvirt.VIR_DOMAIN_START_PAUSED)


def end(name):
    connection.lookupByName(name).destroy()


def describe(name):
    description = str(time.time_ns())
    connection.lookupByName(name).setMetadata(libvirt.VIR_DOMAIN_METADATA_DESCRIPTION, description, None, None)


def show():
    connection.getAllDomainStats(libvirt.VIR_DOMAIN_STATS_STATE)


commands = {"start": start, "prepare": prepare, "end": end, "describe": describe, "show": show}
for line in sys.stdin:
    command, *words = line.split()
    began = time.perf_counter()
    commands[command](*words)
    print(round((time.perf_counter() - began) * 1e6), flush=True)
