//! `photon storage status`, `scheme` and `copies`: capacity and redundancy of the data on the disks.

use std::time::Duration;

use anyhow::{Context as _, Result};
use indicatif::{HumanBytes, HumanDuration};
use lightningstor_proto::v1::{GetStorageStatusRequest, SetCopiesRequest, SetSchemeRequest, StorageStatus};
use photon_runtime::output::{Output, line};
use serde_json::{Value, json};

use crate::{
    connect::{LightningStor, if_supported},
    outcome::report,
    vm::details::detail_lines,
};

pub(super) const OLDER_SERVER: &str = "LightningSTOR runs an older version without this command; upgrade all nodes. \
    Until then, see: photon storage disk list";

/// Arguments of `photon storage scheme`.
#[derive(Debug, clap::Args)]
pub(crate) struct Scheme {
    /// `4+2` needs six nodes and survives two failures; `2+1` needs three and survives one. Both take 1.5
    /// times the data's size. `copies` keeps up to three copies.
    #[arg(value_parser = ["4+2", "2+1", "copies"])]
    scheme: String,
    /// Accept that stored objects will survive fewer failures than they do now.
    #[arg(long)]
    reduce_redundancy: bool,
}

/// Arguments of `photon storage copies`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("choice").required(true))]
pub(crate) struct Copies {
    /// Keep this many copies, however little space that leaves.
    #[arg(long, group = "choice", value_name = "COPIES", value_parser = clap::value_parser!(u32).range(2..=3))]
    at_least: Option<u32>,
    /// Keep no more than this many copies, and use the space of all disks. This holds until you change it.
    #[arg(long, group = "choice", value_name = "COPIES", value_parser = clap::value_parser!(u32).range(1..=3))]
    at_most: Option<u32>,
    /// Add a copy whenever a fifth of the free space remains, as in a new cloud.
    #[arg(long, group = "choice")]
    auto: bool,
    /// Accept that stored objects will survive fewer failures than they do now.
    #[arg(long, conflicts_with_all = ["at_least", "auto"])]
    reduce_redundancy: bool,
}

/// Runs `photon storage copies`.
pub(crate) async fn set_copies(args: Copies, client: &LightningStor) -> Result<()> {
    let request = SetCopiesRequest {
        at_least: args.at_least.unwrap_or_default(),
        at_most: args.at_most.unwrap_or_default(),
        reduces_redundancy: args.reduce_redundancy,
    };
    let response = client.placement().set_copies(client.request(request)).await;
    let copies = if_supported(response).context("could not change the copies")?.context(OLDER_SERVER)?.copies;
    let noun = if copies == 1 { "copy" } else { "copies" };
    let rise = if args.auto { ", and more once they fit" } else { "" };
    Ok(report(&format!("objects keep {copies} {noun}{rise}; to follow the change: photon storage status"))?)
}

/// Runs `photon storage scheme`.
pub(crate) async fn set_scheme(args: Scheme, client: &LightningStor) -> Result<()> {
    let Scheme { scheme, reduce_redundancy } = args;
    let request = SetSchemeRequest { scheme: scheme.clone(), reduces_redundancy: reduce_redundancy };
    let response = client.placement().set_scheme(client.request(request)).await;
    if_supported(response).context("could not set the scheme")?.context(OLDER_SERVER)?;
    Ok(report(&format!("the scheme is {scheme}; to follow the conversion: photon storage status"))?)
}

/// Runs `photon storage status`.
pub(crate) async fn show_status(client: &LightningStor, output: Output) -> Result<()> {
    let response = client.placement().get_storage_status(client.request(GetStorageStatusRequest {})).await;
    let status =
        if_supported(response).context("could not read the storage status")?.context(OLDER_SERVER)?;
    match output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&to_json(&status))?)?),
        Output::Table => Ok(output.rows(&detail_lines(describe(&status)))?),
    }
}

fn to_json(status: &StorageStatus) -> Value {
    json!({
        "scheme": status.scheme,
        "active_scheme": status.active_scheme,
        "scheme_cost": status.scheme_cost,
        "failure_domain": status.failure_domain,
        "scheme_failures_tolerated": status.scheme_failures_tolerated,
        "failures_tolerated": status.failures_tolerated,
        "data_bytes": status.data_bytes,
        "raw_used_bytes": status.raw_used_bytes,
        "raw_bytes": status.raw_bytes,
        "usable_bytes": status.usable_bytes,
        "degraded_bytes": status.degraded_bytes,
        "unreadable_bytes": status.unreadable_bytes,
        "moving_bytes": status.moving_bytes,
        "remaining_s": status.remaining_s,
        "maintenance_addresses": status.maintenance_addresses,
        "warnings": status.warnings,
        "copies": status.copies,
        "copies_max": status.copies_max,
    })
}

fn describe(status: &StorageStatus) -> Vec<(&'static str, String)> {
    let size = |bytes| HumanBytes(bytes).to_string();
    let scheme = match status.active_scheme == status.scheme {
        true => status.scheme.clone(),
        false if status.copies_max > 0 && status.copies_max < 3 => {
            format!(
                "{} (limited to {}, too few for {})",
                status.active_scheme, status.copies_max, status.scheme
            )
        }
        false => {
            format!("{} (too few {}s for {})", status.active_scheme, status.failure_domain, status.scheme)
        }
    };
    let plural = if status.failures_tolerated == 1 { "" } else { "s" };
    let failures = format!(
        "{} {}{plural} (the scheme tolerates {})",
        status.failures_tolerated, status.failure_domain, status.scheme_failures_tolerated
    );
    let mut lines = vec![
        ("usable space left", size(status.usable_bytes)),
        ("stored data", size(status.data_bytes)),
        ("raw space used", format!("{} of {}", size(status.raw_used_bytes), size(status.raw_bytes))),
        ("scheme", scheme),
        ("scheme cost", format!("{} times the data", status.scheme_cost)),
        ("failures tolerated", failures),
        ("degraded", size(status.degraded_bytes)),
        ("moving", size(status.moving_bytes)),
    ];
    if status.copies_max > 0 {
        lines.push((
            "copies",
            format!("at most {}; to lift the limit: photon storage copies --auto", status.copies_max),
        ));
    }
    if status.degraded_bytes > 0 || status.moving_bytes > 0 {
        let estimate = match status.remaining_s {
            Some(seconds) => format!("about {}", HumanDuration(Duration::from_secs(seconds))),
            None => "unknown".to_owned(),
        };
        lines.push(("time left", estimate));
    }
    if status.unreadable_bytes > 0 {
        lines.push(("unreadable", format!("up to {}", size(status.unreadable_bytes))));
    }
    lines.extend(status.maintenance_addresses.iter().map(|address| ("in maintenance", address.clone())));
    lines.extend(status.warnings.iter().map(|warning| ("warning", warning.clone())));
    lines
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use expect_test::expect;
    use prost_reflect::DescriptorPool;

    use super::*;

    #[test]
    fn json_has_the_fields_of_the_api() {
        let pool = DescriptorPool::decode(lightningstor_proto::FILE_DESCRIPTOR_SET).unwrap();
        let message = pool.get_message_by_name("photon.lightningstor.v1.StorageStatus").unwrap();
        let expected: BTreeSet<_> = message.fields().map(|field| field.name().to_owned()).collect();

        let json = to_json(&StorageStatus::default());

        assert_eq!(json.as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>(), expected);
    }

    #[test]
    fn degraded_status_shows_progress_and_warnings() {
        let status = StorageStatus {
            scheme: "4+2".to_owned(),
            active_scheme: "copies".to_owned(),
            scheme_cost: 3.0,
            failure_domain: "node".to_owned(),
            scheme_failures_tolerated: 2,
            failures_tolerated: 1,
            data_bytes: 10 << 30,
            raw_used_bytes: 28 << 30,
            raw_bytes: 90 << 30,
            usable_bytes: 20 << 30,
            degraded_bytes: 2 << 30,
            remaining_s: Some(300),
            maintenance_addresses: vec!["https://10.0.0.2:7202".to_owned()],
            warnings: vec!["add a disk".to_owned()],
            ..StorageStatus::default()
        };

        let lines: Vec<_> =
            describe(&status).iter().map(|(label, value)| format!("{label}: {value}")).collect();

        expect![[r"
            usable space left: 20.00 GiB
            stored data: 10.00 GiB
            raw space used: 28.00 GiB of 90.00 GiB
            scheme: copies (too few nodes for 4+2)
            scheme cost: 3 times the data
            failures tolerated: 1 node (the scheme tolerates 2)
            degraded: 2.00 GiB
            moving: 0 B
            time left: about 5 minutes
            in maintenance: https://10.0.0.2:7202
            warning: add a disk"]]
        .assert_eq(&lines.join("\n"));
    }
}
