//! A program of XDP that drops datagrams. A veth passes on what XDP sends only if its other end has such a program.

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

/// The program, compiled.
pub(super) struct Sink(Vec<u8>);

/// Where datagrams are dropped.
#[derive(Debug, Clone, Copy)]
pub(super) enum End {
    Near,
    Far,
}

impl Sink {
    pub(super) fn compile() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        fs::write(folder.path().join("sink.c"), SOURCE)?;
        let mut clang = Command::new("clang-14");
        clang.args(["-target", "bpf", "-O2", "-g", "-c", "sink.c"]);
        clang.arg(format!("-I/usr/include/{}-linux-gnu", std::env::consts::ARCH));
        output(clang.current_dir(folder.path()))?;
        Ok(Self(fs::read(folder.path().join("sink.o"))?))
    }

    /// Drops datagrams at one end for as long as a measurement takes, and makes sure that all have come there.
    pub(super) fn during(
        &self,
        network: &Network,
        end: End,
        measure: impl FnOnce() -> Result<f64>,
    ) -> Result<f64> {
        let mut loaded = Ebpf::load(&self.0)?;
        let program: &mut Xdp = loaded.program_mut("sink").context("there is no sink")?.try_into()?;
        program.load()?;
        match end {
            End::Near => program.attach("lb0", XdpMode::Driver)?,
            End::Far => network.at_far_end(|| Ok(program.attach("eth0", XdpMode::Driver)?))?,
        };
        let us = measure()?;
        let dropped: Array<_, u64> = loaded.map("dropped").context("nothing is counted")?.try_into()?;
        let dropped = dropped.get(&0, 0)?;
        ensure!(dropped == u64::from(DATAGRAMS), "{dropped} of {DATAGRAMS} datagrams have arrived");
        Ok(us)
    }
}
