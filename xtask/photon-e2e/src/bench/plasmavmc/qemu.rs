//! Runs QEMU directly with a minimal command line.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::net::UnixStream,
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{BootFiles, Starter, wait_for_ready_message};
use crate::{
    process::Process,
    scenarios::instances::guest::{ARGUMENTS, MEMORY_MIB},
    wait::wait_for,
};

const QMP_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Qemu {
    boot_files: BootFiles,
    running: Option<Process>,
}

impl Qemu {
    pub(super) fn new(boot_files: BootFiles) -> Self {
        Self { boot_files, running: None }
    }

    fn console(&self) -> PathBuf {
        self.boot_files.dir.join("qemu-console.log")
    }
}

impl Starter for Qemu {
    async fn start(&mut self, _guest: usize) -> Result<()> {
        let BootFiles { dir, kernel, initramfs, seed, .. } = &self.boot_files;
        let monitor = dir.join("qemu.qmp");
        let console = self.console();
        let [kernel, initramfs, seed, console] =
            [kernel, initramfs, seed, &console].map(|file| file.display().to_string());
        let memory = MEMORY_MIB.to_string();
        let serial = format!("file:{console}");
        let listen = format!("unix:{},server=on,wait=off", monitor.display());
        let seed = format!("file={seed},if=virtio,format=raw,read-only=on");
        let args = [
            ["-machine", "q35"],
            ["-accel", "tcg,tb-size=64"],
            ["-cpu", "max"],
            ["-m", &memory],
            ["-display", "none"],
            ["-serial", &serial],
            ["-qmp", &listen],
            ["-drive", &seed],
            ["-kernel", &kernel],
            ["-initrd", &initramfs],
            ["-append", ARGUMENTS],
        ];
        let args = [&["-nodefaults", "-no-user-config"][..], &args.concat()].concat();
        self.running = Some(Process::start("qemu-system-x86_64", &args, &dir.join("qemu.log"))?);
        // QEMU sends the QMP greeting once the guest is running.
        let read_greeting = async || {
            let mut greeting = String::new();
            let stream = UnixStream::connect(&monitor).ok()?;
            stream.set_read_timeout(Some(QMP_TIMEOUT)).ok()?;
            BufReader::new(stream).read_line(&mut greeting).ok()?;
            Some(greeting)
        };
        let greeting = wait_for("QEMU to answer", QMP_TIMEOUT, read_greeting).await?;
        ensure!(greeting.contains("QMP"), "unexpected QMP greeting: {greeting:?}");
        Ok(())
    }

    async fn wait_until_ready(&mut self, _guest: usize) -> Result<()> {
        wait_for_ready_message(&self.console()).await
    }

    async fn destroy(&mut self, _guest: usize) -> Result<()> {
        self.running.take().context("QEMU is not running")?.kill_9()?;
        Ok(fs::remove_file(self.console())?)
    }
}
