//! Restores the settings of the cards that LAN networks have used, where they still have PrismNET's values.
//!
//! PrismNET records each earlier value in an alternative name of the card: `prismnet.GROUP.INDEX.SETTING.VALUE`.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, Result};

use super::links::Link;
use crate::install::run_command;

const OFF: &str = "0";

struct Mark<'a> {
    name: &'a str,
    /// The link group of the node that has changed the setting.
    group: u32,
    setting: &'a str,
    earlier: &'a str,
}

fn marks(link: &Link) -> impl Iterator<Item = Mark<'_>> {
    link.altnames.iter().filter_map(|name| {
        let fields: Vec<_> = name.split('.').collect();
        let ["prismnet", group, _, setting, earlier] = fields[..] else { return None };
        Some(Mark { name, group: u32::from_str_radix(group, 16).ok()?, setting, earlier })
    })
}

pub(super) fn marked_groups(link: &Link) -> BTreeSet<u32> {
    marks(link).map(|mark| mark.group).collect()
}

/// Undoes one node's changes, and then removes its marks.
pub(super) fn restore(link: &Link, group: u32, links: &[Link]) -> Result<()> {
    let own: Vec<_> = marks(link).filter(|mark| mark.group == group).collect();
    let earlier = |setting| own.iter().find(|mark| mark.setting == setting).map(|mark| mark.earlier);
    if earlier("up") == Some(OFF) && !link.is_in_use(links) {
        set(link, &["down"])?;
    }
    if let Some(value) = earlier("accept_ra") {
        restore_accept_ra(link, value)?;
    }
    if earlier("promisc") == Some(OFF) {
        set(link, &["promisc", "off"])?;
    }
    for mark in &own {
        run_command("ip", &["link", "property", "del", "dev", &link.ifname, "altname", mark.name])?;
    }
    Ok(())
}

/// Undoes the changes of release 0.4.0, which recorded none. On a card in use, `accept_ra` stays: network
/// managers set it to 0 too.
pub(super) fn restore_unmarked(link: &Link, links: &[Link]) -> Result<()> {
    if let Some(default) = accept_ra("default").filter(|default| default != OFF)
        && accept_ra(&link.ifname).is_some_and(|value| value == OFF)
        && !link.is_in_use(links)
    {
        set(link, &["down"])?;
        restore_accept_ra(link, &default)?;
    }
    set(link, &["promisc", "off"])
}

fn set(link: &Link, setting: &[&str]) -> Result<()> {
    run_command("ip", &[&["link", "set", "dev", &link.ifname], setting].concat())
}

fn restore_accept_ra(link: &Link, earlier: &str) -> Result<()> {
    if accept_ra(&link.ifname).is_some_and(|value| value == OFF) {
        let path = accept_ra_path(&link.ifname);
        fs::write(&path, earlier).with_context(|| format!("{path} cannot be written"))?;
    }
    Ok(())
}

fn accept_ra(interface: &str) -> Option<String> {
    fs::read_to_string(accept_ra_path(interface)).ok().map(|value| value.trim().to_owned())
}

fn accept_ra_path(interface: &str) -> String {
    format!("/proc/sys/net/ipv6/conf/{interface}/accept_ra")
}
