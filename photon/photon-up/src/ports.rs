//! Ports of the APIs for other clients than `photon`, as `--port` chooses them. Services that call each other there follow.

use std::{collections::BTreeMap, fs};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::{
    files::{PLAIN, read, write},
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

fn chosen(place: &Paths, given: &[(Api, u16)]) -> Result<BTreeMap<Api, u16>> {
    let file = place.data.join(FILE);
    let kept = serde_json::from_str::<BTreeMap<_, _>>(read(&file)?.as_deref().unwrap_or("{}"));
    Ok(kept
        .with_context(|| format!("{} is damaged", file.display()))?
        .into_iter()
        .chain(given.iter().copied())
        .collect())
}

pub(crate) fn remember(place: &Paths, given: &[(Api, u16)]) -> Result<()> {
    if given.is_empty() {
        return Ok(());
    }
    fs::create_dir_all(&place.data)?;
    write(&place.data.join(FILE), &serde_json::to_string(&chosen(place, given)?)?, PLAIN)
}

/// A layout with the ports that were remembered, and those that are `given` now.
pub(crate) fn apply(place: &Paths, given: &[(Api, u16)], mut layout: Layout) -> Result<Layout> {
    for (api, port) in chosen(place, given)? {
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
