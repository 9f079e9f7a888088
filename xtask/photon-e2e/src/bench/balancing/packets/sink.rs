//! An XDP program that drops datagrams. A veth delivers packets sent from XDP only if its peer also has an
//! XDP program.

use std::{fs, process::Command};

use anyhow::{Context as _, Result, ensure};
use aya::{
    Ebpf,
    maps::Array,
    programs::{Xdp, XdpMode},
};

use super::{DATAGRAMS, Network};
use crate::process::output;

const SOURCE: &str = include_str!("sink.bpf.c");

/// The compiled eBPF object.
pub(super) struct Sink(Vec<u8>);

/// The end of the veth pair that drops datagrams.
#[derive(Debug, Clone, Copy)]
pub(super) enum End {
    Near,
    Far,
}

impl Sink {
    pub(super) fn compile() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("sink.c"), SOURCE)?;
        let mut clang = Command::new("clang-14");
        clang.args(["-target", "bpf", "-O2", "-g", "-c", "sink.c"]);
        clang.arg(format!("-I/usr/include/{}-linux-gnu", std::env::consts::ARCH));
        output(clang.current_dir(dir.path()))?;
        Ok(Self(fs::read(dir.path().join("sink.o"))?))
    }

    /// Runs `measure` with the sink attached at `end`, and checks that every datagram arrived there.
    pub(super) fn with_attached(
        &self,
        network: &Network,
        end: End,
        measure: impl FnOnce() -> Result<f64>,
    ) -> Result<f64> {
        let mut ebpf = Ebpf::load(&self.0)?;
        let program: &mut Xdp = ebpf.program_mut("sink").context("missing sink program")?.try_into()?;
        program.load()?;
        match end {
            End::Near => program.attach(c"lb0", XdpMode::Driver)?,
            End::Far => network.at_far_end(|| Ok(program.attach(c"eth0", XdpMode::Driver)?))?,
        };
        let us = measure()?;
        let dropped: Array<_, u64> = ebpf.map("dropped").context("missing counter map")?.try_into()?;
        let dropped = dropped.get(&0, 0)?;
        ensure!(dropped == u64::from(DATAGRAMS), "{dropped} of {DATAGRAMS} datagrams have arrived");
        Ok(us)
    }
}
