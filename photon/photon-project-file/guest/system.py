"""Sets the guest up. Each deployment repeats this, so a later release can change it."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from common import ENVIRONMENT, RUNTIME, VOLUME, Failure, link, run, say, succeeds, write

LABEL = "photon-app"
PROGRAM = VOLUME / "program"
REGISTRIES = VOLUME / "insecure-registries.json"
KEYS = RUNTIME / "keys"
UNITS = Path("/etc/systemd/system")
START_UNIT = "photon-app.service"
STOP_UNIT = "photon-app-stop.service"
# Docker 29 keeps its images in containerd's directory.
STORES = {"docker": "/var/lib/docker", "containerd": "/var/lib/containerd"}
DOCKER_PACKAGES = "docker.io docker-cli docker-compose ca-certificates"
UPDATER = "unattended-upgrades"
BLKID_FOUND_NOTHING = 2

SYSTEM_FILES = {
    f"{UNITS}/{START_UNIT}": f"""[Unit]
Description=Starts the application
Wants=docker.service {STOP_UNIT}
After=docker.service {STOP_UNIT}
RequiresMountsFor={VOLUME}

[Service]
Type=exec
ExecStart=python3 -B {PROGRAM} start

[Install]
WantedBy=multi-user.target
""",
    f"{UNITS}/{STOP_UNIT}": f"""[Unit]
Description=Stops the application before Docker
After=docker.service containerd.service
RequiresMountsFor={VOLUME}

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStop=python3 -B {PROGRAM} stop
""",
    **{
        f"{UNITS}/{name}.service.d/photon-app.conf": f"[Unit]\nRequiresMountsFor={' '.join(STORES.values())}\n"
        for name in STORES
    },
    "/etc/udev/rules.d/90-photon-app.rules": (
        f'ACTION=="change", ENV{{RESIZE}}=="1", ENV{{ID_FS_LABEL}}=="{LABEL}", '
        'RUN+="/usr/bin/systemd-run --no-block /usr/sbin/resize2fs $devnode"\n'
    ),
    "/etc/apt/apt.conf.d/21photon-app": (
        'APT::Periodic::Update-Package-Lists "1";\n'
        'APT::Periodic::Unattended-Upgrade "1";\n'
        'APT::Periodic::CleanInterval "7";\n'
    ),
}


def is_set_up() -> bool:
    return (UNITS / "multi-user.target.wants" / START_UNIT).is_symlink()


def set_up(device: str | None, insecure_registries: list[str] | None) -> None:
    """Without a device, the volume is mounted already. Without registries, they stay as they are."""
    if is_set_up():
        # The agent answers before a boot has mounted these.
        succeeds("systemctl", "start", "var-lib-docker.mount", "var-lib-containerd.mount")
    if device:
        mount_volume(device)
    elif not os.path.ismount(VOLUME):
        raise Failure("the application's volume is not mounted")
    VOLUME.chmod(0o700)
    copy_program()
    if insecure_registries is not None:
        write(REGISTRIES, json.dumps(insecure_registries))
    changed = [write(Path(path), text) for path, text in SYSTEM_FILES.items()]
    if write_fstab() or any(changed):
        run("systemctl", "daemon-reload")
        run("udevadm", "control", "--reload")
    has_moved = mount_stores()
    is_configured_anew = write(Path("/etc/docker/daemon.json"), docker_configuration())
    install_packages()
    run("systemctl", "restart" if has_moved or is_configured_anew else "start", "docker.service")
    if write(Path("/etc/ssh/sshd_config.d/photon-app.conf"), f"AuthorizedKeysFile .ssh/authorized_keys {KEYS}/%u\n"):
        succeeds("systemctl", "try-reload-or-restart", "ssh.service")
    if not is_set_up():
        run("systemctl", "enable", "--now", "--no-block", START_UNIT)
    os.sync()


def mount_volume(device: str) -> None:
    if not succeeds("udevadm", "wait", "--timeout", "60", device):
        raise Failure("the guest does not see the application's volume")
    if os.path.ismount(VOLUME):
        if VOLUME.stat().st_dev != os.stat(device).st_rdev:
            raise Failure("the guest still uses another volume; restart it")
        return
    probe = subprocess.run(["blkid", "--probe", "--output", "export", device], env=ENVIRONMENT, capture_output=True)
    if probe.returncode == BLKID_FOUND_NOTHING and is_blank(device):
        say("formatting the volume")
        run("mkfs.ext4", "-q", "-L", LABEL, device)
        run("udevadm", "trigger", "--settle", device)
    elif f"LABEL={LABEL}".encode() not in probe.stdout.splitlines():
        raise Failure("the application's volume has other data, so it was not formatted")
    VOLUME.mkdir(parents=True, exist_ok=True)
    run("mount", device, VOLUME)


def is_blank(device: str) -> bool:
    """blkid finds nothing on a file system with a damaged superblock either."""
    with open(device, "rb") as file:
        return not any(file.read(1 << 20))


def copy_program() -> None:
    source = Path(__file__).resolve().parent
    if source == PROGRAM.resolve():
        return
    copy = VOLUME / ("program-b" if PROGRAM.resolve().name == "program-a" else "program-a")
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(source, copy)
    link(PROGRAM, copy)


def write_fstab() -> bool:
    """With `nofail`, a guest without its volume still boots. Docker then does not start."""
    fstab = Path("/etc/fstab")
    lines = [line for line in fstab.read_text(encoding="utf-8").splitlines() if str(VOLUME) not in line]
    lines.append(f"LABEL={LABEL} {VOLUME} ext4 nofail,x-systemd.growfs 0 2")
    lines += [f"{VOLUME / name} {path} none bind,nofail 0 0" for name, path in STORES.items()]
    return write(fstab, "\n".join(lines) + "\n")


def mount_stores() -> bool:
    missing = {name: path for name, path in STORES.items() if not os.path.ismount(path)}
    if missing:
        succeeds("systemctl", "stop", "docker.socket", "docker.service", "containerd.service")
    for name, path in missing.items():
        (VOLUME / name).mkdir(mode=0o710, exist_ok=True)
        Path(path).mkdir(exist_ok=True)
        run("mount", "--bind", VOLUME / name, path)
    return bool(missing)


def docker_configuration() -> str:
    routes = json.loads(run("ip", "-json", "route", "show", "default"))
    interface = Path("/sys/class/net", routes[0]["dev"]) if routes else None
    mtu = int((interface / "mtu").read_text(encoding="ascii")) if interface else 1400
    configuration = {
        # Docker ignores the interface's MTU, and Compose's networks ignore Docker's.
        "mtu": mtu,
        "default-network-opts": {"bridge": {"com.docker.network.driver.mtu": str(mtu)}},
        # The default ranges would hide servers on private networks.
        "bip": "198.18.0.1/24",
        "default-address-pools": [{"base": "198.19.0.0/16", "size": 24}],
        # This driver rotates its files.
        "log-driver": "local",
        # The containers outlive an update of Docker.
        "live-restore": True,
        "insecure-registries": json.loads(REGISTRIES.read_text(encoding="utf-8")) if REGISTRIES.exists() else [],
    }
    return json.dumps(configuration, indent=2) + "\n"


def has_updater() -> bool:
    return shutil.which("unattended-upgrade", path=ENVIRONMENT["PATH"]) is not None


def install_command(packages: str) -> list[str]:
    apt = "DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=600"
    install = f"{apt} install --yes --no-install-recommends {packages}"
    # The first command completes an installation that a power cut has interrupted.
    return ["sh", "-c", f"dpkg --configure --pending; {apt} update; {install} && {apt} clean"]


def install_packages() -> None:
    has_docker = shutil.which("dockerd", path=ENVIRONMENT["PATH"]) is not None
    if not has_docker or not succeeds("docker", "compose", "version"):
        say("installing Docker")
        run(*install_command(f"{DOCKER_PACKAGES} {UPDATER}"))
    elif not has_updater():
        # An image with Docker must work without a package mirror.
        succeeds("systemd-run", "--collect", "--unit", "photon-app-updater", *install_command(UPDATER))
