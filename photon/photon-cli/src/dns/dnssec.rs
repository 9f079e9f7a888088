//! `photon dns dnssec`: signing, key rollover, and moving keys in and out.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use flashdns_proto::v1;
use serde::Serialize;
use serde_json::json;

use super::{
    display::{format_utc, print_notes},
    dnssec_keys,
};
use crate::{
    connect::FlashDns,
    convention::duration,
    output::{Output, Row, line, remark},
    selection::hint,
};

/// Subcommands for DNSSEC.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Sign a zone, or change its policy, and print the DS record, e.g.
    /// `photon dns dnssec enable example.org`.
    Enable {
        /// Zone name.
        zone: String,
        #[command(flatten)]
        policy: Policy,
    },
    /// Sign a zone with the keys that it has at another provider, e.g.
    /// `photon dns dnssec import example.org Kexample.org.+013+*.private`.
    ///
    /// Give the private keys of the KSK and the ZSK, or of one combined key, and the zone's DNSKEY records.
    /// The DS at the registrar then stays valid. To move without the private keys, see "Move a signed domain"
    /// in the manual.
    Import {
        /// Zone name.
        zone: String,
        /// BIND's `.private` and `.key` files, Knot's `.pem` files, and the output of `dig ZONE DNSKEY`. A
        /// `.key` file beside a private key is read too.
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        #[command(flatten)]
        policy: Policy,
    },
    /// Write a zone's private keys to files, e.g. `photon dns dnssec export example.org keys`.
    Export {
        /// Zone name.
        zone: String,
        /// The directory for the files. It is created if necessary.
        dir: PathBuf,
        /// The format of the private keys. BIND reads the first, and Knot both.
        #[arg(long, default_value = "bind", value_parser = ["bind", "pem"], ignore_case = true)]
        format: String,
    },
    /// Show the keys, the DS record and the next step.
    Show {
        /// Zone name.
        zone: String,
    },
    /// Start a key rollover now.
    Rollover {
        /// Zone name.
        zone: String,
        /// Zone-signing key or key-signing key. A new KSK needs a new DS at the registrar.
        #[arg(value_parser = ["zsk", "ksk"], ignore_case = true)]
        role: String,
    },
    /// Confirm that the parent zone has added, replaced or removed the DS record as requested.
    ConfirmDs {
        /// Zone name.
        zone: String,
        /// Do not look the DS up, neither now nor before the old key is deleted.
        #[arg(long)]
        force: bool,
    },
    /// Stop signing a zone once its DS record is removed.
    Disable {
        /// Zone name.
        zone: String,
        /// Delete the keys at once. Validating resolvers fail for as long as they see a DS record.
        #[arg(long)]
        now: bool,
    },
}

#[derive(Debug, Args, Serialize)]
pub(crate) struct Policy {
    /// Time between ZSK rollovers; 0: only on request. Default: 90d.
    #[arg(long = "zsk-lifetime", alias = "zsk-lifetime-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    zsk_lifetime_s: Option<u32>,
    /// Time between KSK rollovers. Default: 0, only on request.
    #[arg(long = "ksk-lifetime", alias = "ksk-lifetime-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    ksk_lifetime_s: Option<u32>,
    /// TTL of the DNSKEY records. Default: 1h.
    #[arg(long = "dnskey-ttl", alias = "dnskey-ttl-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    dnskey_ttl_s: Option<u32>,
    /// Time that a change needs to reach all nodes and secondaries. Default: 1h.
    #[arg(long = "propagation", alias = "propagation-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    propagation_s: Option<u32>,
    /// TTL of the DS record in the parent zone. Default: 1d.
    #[arg(long = "parent-ds-ttl", alias = "parent-ds-ttl-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u32>)]
    parent_ds_ttl_s: Option<u32>,
}

#[derive(Serialize)]
struct KeyRow {
    tag: u32,
    role: String,
    state: String,
    next_unix_ms: i64,
    algorithm: String,
}

impl Row for KeyRow {
    const COLUMNS: &'static [&'static str] = &["KEY TAG", "ROLE", "STATE", "NEXT STEP (UTC)", "ALGORITHM"];

    fn cells(&self) -> Vec<String> {
        let next = if self.next_unix_ms == 0 { String::new() } else { format_utc(self.next_unix_ms) };
        vec![self.tag.to_string(), self.role.to_uppercase(), self.state.clone(), next, self.algorithm.clone()]
    }
}

pub(super) async fn run(command: Command, client: FlashDns, output: Output) -> Result<()> {
    let mut api = client.settings();
    let (response, action) = match command {
        Command::Enable { zone, policy } => {
            let policy = Some(policy_to_proto(policy));
            (
                api.enable_dnssec(client.request(v1::EnableDnssecRequest { zone, policy })).await,
                "enable DNSSEC",
            )
        }
        Command::Import { zone, files, policy } => {
            let files = dnssec_keys::read(&files)?;
            let request = v1::ImportDnssecKeysRequest { zone, files, policy: Some(policy_to_proto(policy)) };
            (client.dnssec_keys().import_dnssec_keys(client.request(request)).await, "import the keys")
        }
        Command::Export { zone, dir, format } => {
            return dnssec_keys::export(&client, v1::RevealDnssecKeysRequest { zone, format }, &dir, output)
                .await;
        }
        Command::Show { zone } => {
            (api.get_dnssec(client.request(v1::GetDnssecRequest { zone })).await, "get the DNSSEC status")
        }
        Command::Rollover { zone, role } => (
            api.roll_dnssec_key(client.request(v1::RollDnssecKeyRequest { zone, role })).await,
            "start the rollover",
        ),
        Command::ConfirmDs { zone, force } => {
            (api.confirm_ds(client.request(v1::ConfirmDsRequest { zone, force })).await, "confirm the DS")
        }
        Command::Disable { zone, now } => (
            api.disable_dnssec(client.request(v1::DisableDnssecRequest { zone, now })).await,
            "disable DNSSEC",
        ),
    };
    show(response.with_context(|| format!("could not {action}"))?.into_inner(), output)
}

fn policy_to_proto(policy: Policy) -> v1::DnssecPolicy {
    let Policy { zsk_lifetime_s, ksk_lifetime_s, dnskey_ttl_s, propagation_s, parent_ds_ttl_s } = policy;
    v1::DnssecPolicy { zsk_lifetime_s, ksk_lifetime_s, dnskey_ttl_s, propagation_s, parent_ds_ttl_s }
}

fn policy_from_proto(policy: v1::DnssecPolicy) -> Policy {
    let v1::DnssecPolicy { zsk_lifetime_s, ksk_lifetime_s, dnskey_ttl_s, propagation_s, parent_ds_ttl_s } =
        policy;
    Policy { zsk_lifetime_s, ksk_lifetime_s, dnskey_ttl_s, propagation_s, parent_ds_ttl_s }
}

fn show(status: v1::Dnssec, output: Output) -> Result<()> {
    let v1::Dnssec {
        zone, state, ds, dnskey, action, keys, signatures_expire_unix_ms, problem, notes, ..
    } = status;
    let row = |v1::DnssecKey { tag, role, state, next_unix_ms, algorithm }| KeyRow {
        tag,
        role,
        state,
        next_unix_ms,
        algorithm,
    };
    let keys: Vec<KeyRow> = keys.into_iter().map(row).collect();
    if output == Output::Json {
        let object = json!({
            "zone": zone, "state": state, "ds": ds, "dnskey": dnskey, "action": action, "keys": keys, "problem": problem,
            "policy": status.policy.map(policy_from_proto), "signatures_expire_unix_ms": signatures_expire_unix_ms,
            "notes": notes,
        });
        return Ok(line(&serde_json::to_string_pretty(&object)?)?);
    }
    line(&format!("DNSSEC status of {zone}: {state}"))?;
    if !keys.is_empty() {
        output.rows(&keys)?;
    }
    if !ds.is_empty() {
        line(&format!("\n{zone} IN DS {ds}\n{zone} IN DNSKEY {dnskey}"))?;
    }
    if !action.is_empty() {
        line(&hint::qualify(&format!(
            "\n{action}\nWhen the parent zone has the change, run: photon dns dnssec confirm-ds {zone}"
        )))?;
    }
    print_notes(&notes);
    if !problem.is_empty() {
        remark(&format!("note: {problem}"));
    }
    Ok(())
}
