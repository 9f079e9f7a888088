//! `--port` overrides for the console, DNS and the compatibility APIs. Services that call these APIs are
//! configured to match.

use std::{collections::BTreeMap, fs};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::{
    files::{PUBLIC_MODE, read, write},
    layout::Layout,
    paths::Paths,
};

const FILE: &str = "ports.json";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Api {
    Dns,
    S3,
    Ec2,
    Neutron,
    Octavia,
    Console,
}

pub(crate) fn parse(text: &str) -> Result<(Api, u16), &'static str> {
    match text.split_once('=').map(|(api, port)| (Api::from_str(api, true), port.parse())) {
        Some((Ok(api), Ok(port @ 1..))) => Ok((api, port)),
        _ => Err(
            "expected console, dns, s3, ec2, neutron or octavia, and a port from 1 to 65535, such as dns=53",
        ),
    }
}

fn merged_overrides(paths: &Paths, overrides: &[(Api, u16)]) -> Result<BTreeMap<Api, u16>> {
    let file = paths.data.join(FILE);
    let json = read(&file)?;
    let stored = serde_json::from_str::<BTreeMap<Api, u16>>(json.as_deref().unwrap_or("{}"));
    let mut ports = stored.with_context(|| format!("{} is damaged", file.display()))?;
    ports.extend(overrides.iter().copied());
    Ok(ports)
}

pub(crate) fn save(paths: &Paths, overrides: &[(Api, u16)]) -> Result<()> {
    if overrides.is_empty() {
        return Ok(());
    }
    fs::create_dir_all(&paths.data)?;
    let json = serde_json::to_string(&merged_overrides(paths, overrides)?)?;
    write(&paths.data.join(FILE), &json, PUBLIC_MODE)
}

/// Applies the stored port overrides, then `overrides`, to `layout`.
pub(crate) fn apply(paths: &Paths, overrides: &[(Api, u16)], mut layout: Layout) -> Result<Layout> {
    for (api, port) in merged_overrides(paths, overrides)? {
        match api {
            Api::Console => layout.console_port = Some(port),
            Api::Dns => layout.dns.iter_mut().for_each(|dns| dns.dns_port = port),
            Api::S3 => layout.storage.iter_mut().for_each(|storage| storage.s3_port = port),
            Api::Ec2 => layout.hosts.iter_mut().for_each(|host| host.ec2_port = port),
            Api::Neutron => layout.nets.iter_mut().for_each(|net| net.neutron_port = port),
            Api::Octavia => layout.balancers.iter_mut().for_each(|balancer| balancer.octavia_port = port),
        }
    }
    Ok(layout)
}
