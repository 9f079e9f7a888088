//! Loads the kernel data path in a VM with Debian 12's Linux 6.1, whose verifier proves less than later ones.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};

use super::Run;
use crate::{
    process::Process,
    scenarios::test_vm::{self, Contents, find_system_program},
    wait::wait_for,
};

const OBJECT: &[u8] = include_bytes!("../../../../../fiberlb/fiberlb-xdp/bpf/fiberlb.o");
const INIT: &str = include_str!("old_kernel/init.sh");
/// Generous, because the CPU is emulated and the test host may be busy.
const TIMEOUT: Duration = Duration::from_secs(300);

pub(in crate::scenarios) async fn oldest_kernel_accepts_the_balancing_program(run: Run) -> Result<()> {
    let files = run.dir.join("files");
    fs::create_dir(&files)?;
    let object = files.join("fiberlb.o");
    fs::write(&object, OBJECT)?;
    let contents = Contents {
        init: INIT,
        arguments: &object.display().to_string(),
        modules: "",
        extra_paths: &[&find_system_program("bpftool")?, &files],
    };
    let args = test_vm::build(&run.dir, &contents)?;
    let args: Vec<_> = args.iter().map(String::as_str).chain(["-m", "1024"]).collect();
    let log = run.dir.join("console.log");
    let mut qemu = Process::start("qemu-system-x86_64", &args, &log)?;
    wait_for("the VM to power off", TIMEOUT, async || qemu.ended().ok().flatten()).await?;
    let console = fs::read_to_string(log)?;
    for entry_point in ["fiberlb_xdp", "fiberlb_tc"] {
        let line = format!("Linux 6.1 has loaded {entry_point}");
        ensure!(console.contains(&line), "expected {line:?} in the VM's console log:\n{console}");
    }
    Ok(())
}
