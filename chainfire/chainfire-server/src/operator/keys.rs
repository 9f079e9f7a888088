//! `chainfire gossip keys`: generates keys locally, changes them on all nodes and reports the result for each
//! node.
//!
//! A node cannot decrypt packets encrypted with a key that it lacks. A key therefore becomes primary only if
//! every live node has it, and is removed only if it is no live node's primary key. Both are checked before
//! anything changes.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use chainfire_gossip::Key;
use chainfire_proto::v1::{
    AddKeyRequest, KeysResponse, ListKeysRequest, Member, MembersRequest, RemoveKeyRequest, State,
    UseKeyRequest, gossip_client::GossipClient,
};
use clap::{Args, Subcommand};
use futures::future::join_all;
use photon_runtime::{
    output::{Row, line, remark},
    pki::write_private,
    read_text,
};
use serde::Serialize;

use super::{Options, connect::AuthChannel, members::state_name};
use crate::gossip::{decode, encode, random};

const EXAMPLES: &str = "Examples:
  chainfire gossip keys generate --out new.key
  chainfire gossip keys list
  chainfire gossip keys add new.key
  chainfire gossip keys use 5f0c22a1
  chainfire gossip keys remove 09e1b7d4

Without a context: --endpoints https://db1:2380 --ca ca.crt --token-file ada.token";

/// Key subcommands. All but `generate` discover the other nodes through one node.
#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub(crate) enum KeyCommand {
    /// Generate a random key and write it to stdout or to a file readable only by its owner.
    Generate {
        /// Output file; must not exist.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// List each node's key names. A node encrypts with its first key.
    List,
    /// Install a new decryption key on all nodes (rotation step 1).
    Add {
        /// Key file.
        file: PathBuf,
    },
    /// Switch all nodes to encrypt with a key that they all have (rotation step 2).
    Use(KeyIdArgs),
    /// Remove a key that no node uses for encryption (rotation step 3).
    Remove(KeyIdArgs),
}

#[derive(Debug, Args)]
pub(crate) struct KeyIdArgs {
    /// Key name, as shown by `list`.
    id: String,
}

/// A keyring change. `None` only lists the keys.
#[derive(Debug, Clone)]
enum Change {
    None,
    Add([u8; crate::gossip::KEY_BYTES]),
    Use(String),
    Remove(String),
}

/// The result for one node.
#[derive(Debug, Clone, Serialize)]
struct NodeRow {
    node: String,
    state: &'static str,
    keys: Vec<String>,
    error: Option<String>,
}

impl Row for NodeRow {
    const COLUMNS: &'static [&'static str] = &["NODE", "STATE", "KEYS", "ERROR"];

    fn cells(&self) -> Vec<String> {
        let error = self.error.clone().unwrap_or_else(|| "-".to_owned());
        vec![self.node.clone(), self.state.to_owned(), self.keys.join(" "), error]
    }
}

pub(super) async fn run(command: KeyCommand, options: &Options) -> Result<()> {
    match command {
        KeyCommand::Generate { out } => generate(out),
        KeyCommand::List => apply_cluster_wide(options, Change::None).await,
        KeyCommand::Add { file } => {
            let text = read_text(&file).with_context(|| format!("{} cannot be read", file.display()))?;
            let key = decode(&text).with_context(|| format!("{} does not hold one key", file.display()))?;
            apply_cluster_wide(options, Change::Add(key)).await
        }
        KeyCommand::Use(KeyIdArgs { id }) => apply_cluster_wide(options, Change::Use(id)).await,
        KeyCommand::Remove(KeyIdArgs { id }) => apply_cluster_wide(options, Change::Remove(id)).await,
    }
}

fn generate(out: Option<PathBuf>) -> Result<()> {
    let key = random().context("the system's random number generator failed")?;
    let Some(out) = out else { return Ok(line(&encode(&key))?) };
    ensure!(!out.exists(), "{} already exists", out.display());
    write_private(&out, (encode(&key) + "\n").as_bytes())
        .with_context(|| format!("{} cannot be written", out.display()))?;
    remark(&format!("key {} is in {}", Key::new(key).id(), out.display()));
    Ok(())
}

/// Applies a change on all nodes, or on none if it would break communication between them.
async fn apply_cluster_wide(options: &Options, change: Change) -> Result<()> {
    let members =
        options.connect.try_endpoints(async |_, channel| fetch_members(options, channel).await).await?;
    let scheme = options.connect.scheme()?;
    let members: Vec<Member> = members.into_iter().filter(|member| member.state() != State::Left).collect();
    let before = apply_to_members(options, scheme, &members, &Change::None).await;
    if let Change::None = change {
        options.output.rows(&before)?;
        return ensure_all_succeeded(&before);
    }
    if let Err(error) = check_safe(&change, &before) {
        options.output.rows(&before)?;
        return Err(error.context("nothing was changed"));
    }
    let after = apply_to_members(options, scheme, &members, &change).await;
    options.output.rows(&after)?;
    ensure_all_succeeded(&after)
}

/// Fetches the gossip members and their addresses from one node.
async fn fetch_members(options: &Options, channel: AuthChannel) -> Result<Vec<Member>> {
    let response = GossipClient::new(channel).members(options.connect.request(MembersRequest {})).await?;
    Ok(response.into_inner().members)
}

async fn apply_to_members(
    options: &Options,
    scheme: &str,
    members: &[Member],
    change: &Change,
) -> Vec<NodeRow> {
    join_all(members.iter().map(|member| apply_to_member(options, scheme, member, change))).await
}

async fn apply_to_member(options: &Options, scheme: &str, member: &Member, change: &Change) -> NodeRow {
    let node = if member.name.is_empty() { member.address.clone() } else { member.name.clone() };
    let row = NodeRow { node, state: state_name(member.state()), keys: Vec::new(), error: None };
    match call(options, scheme, member, change).await {
        Ok(keys) => NodeRow { keys, ..row },
        Err(error) => NodeRow { error: Some(format!("{error:#}")), ..row },
    }
}

async fn call(options: &Options, scheme: &str, member: &Member, change: &Change) -> Result<Vec<String>> {
    let address = member.addresses.first().context("it has not advertised an address")?;
    let connect = &options.connect;
    let mut node = GossipClient::new(connect.auth_channel(&format!("{scheme}://{address}"))?);
    let response = match change.clone() {
        Change::None => node.list_keys(connect.request(ListKeysRequest {})).await,
        Change::Add(key) => node.add_key(connect.request(AddKeyRequest { key: key.to_vec().into() })).await,
        Change::Use(id) => node.use_key(connect.request(UseKeyRequest { id })).await,
        Change::Remove(id) => node.remove_key(connect.request(RemoveKeyRequest { id })).await,
    };
    match response {
        Ok(response) => {
            let KeysResponse { ids } = response.into_inner();
            Ok(ids)
        }
        Err(status) => Err(connect.explain_status(&status)?.into()),
    }
}

/// Checks that all live nodes can still decrypt each other's packets after the change.
fn check_safe(change: &Change, before: &[NodeRow]) -> Result<()> {
    let live_rows = before.iter().filter(|row| row.state != state_name(State::Failed));
    let find_problem = |row: &NodeRow| match change {
        Change::None | Change::Add(_) => None,
        Change::Use(_) | Change::Remove(_) if row.error.is_some() => Some("does not answer"),
        Change::Use(id) => (!row.keys.contains(id)).then_some("does not have the key; add it first"),
        Change::Remove(id) => {
            (row.keys.first() == Some(id)).then_some("encrypts with the key; use another one first")
        }
    };
    for row in live_rows {
        if let Some(problem) = find_problem(row) {
            bail!("{} {problem}", row.node);
        }
    }
    Ok(())
}

fn ensure_all_succeeded(rows: &[NodeRow]) -> Result<()> {
    let failed: Vec<_> = rows.iter().filter(|row| row.error.is_some()).map(|row| row.node.as_str()).collect();
    ensure!(failed.is_empty(), "not done on: {}", failed.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(node: &str, state: State, keys: &[&str]) -> NodeRow {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        NodeRow { node: node.to_owned(), state: state_name(state), keys, error: None }
    }

    #[test]
    fn use_requires_key_on_all_live_nodes() {
        let use_key = Change::Use("b".to_owned());
        let both = || row("1", State::Alive, &["a", "b"]);
        assert!(check_safe(&use_key, &[both(), row("2", State::Suspected, &["a", "b"])]).is_ok());
        assert!(check_safe(&use_key, &[both(), row("2", State::Alive, &["a"])]).is_err());
        let unreachable = |state| NodeRow { error: Some("silent".to_owned()), ..row("2", state, &[]) };
        assert!(check_safe(&use_key, &[both(), unreachable(State::Alive)]).is_err());
        assert!(check_safe(&use_key, &[both(), unreachable(State::Failed)]).is_ok());
    }

    #[test]
    fn remove_is_rejected_while_key_is_primary_anywhere() {
        let remove = Change::Remove("a".to_owned());
        assert!(
            check_safe(&remove, &[row("1", State::Alive, &["b", "a"]), row("2", State::Alive, &["b"])])
                .is_ok()
        );
        assert!(
            check_safe(&remove, &[row("1", State::Alive, &["b"]), row("2", State::Alive, &["a", "b"])])
                .is_err()
        );
    }

    #[test]
    fn error_lists_failed_nodes() {
        let failed = NodeRow { error: Some("why".to_owned()), ..row("2", State::Alive, &[]) };
        let error = ensure_all_succeeded(&[row("1", State::Alive, &[]), failed]).unwrap_err();
        assert_eq!(error.to_string(), "not done on: 2");
    }
}
