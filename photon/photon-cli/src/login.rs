//! `photon login`: creates a context on another computer from a single pasted command.
//!
//! The command contains the voters' addresses, the hash of the CA's public key, and a token or a way to log in
//! as a user. Tokens and passwords are sent only to a server whose certificate that CA has signed.

mod browser;
pub(crate) mod password;
mod project;
pub(crate) mod second_factor;
pub(crate) mod session;

use std::{
    fs,
    io::{self, Write as _},
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    os::unix::fs::DirBuilderExt as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::{ArgGroup, Args};
use futures::{StreamExt as _, stream::FuturesUnordered};
use photon_client::session::LOGINS_DIR;
pub(crate) use photon_client::session::is_login;
use photon_cluster::{
    ROSTER,
    cloud::{Empty, ListNodesResponse, Node, nodes_client::NodesClient},
};
use photon_runtime::{
    CaDiscoveryError, CaPin, ClientTls, Secret, Token, WholeFile, authority_sha256,
    operator::Contexts,
    roster::{Roster, RosterNode},
};
use photon_up::layout::JoinService;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use self::session::Method;
use crate::{
    connect::{
        failover::{self, FORWARDED_FILE},
        nodes, request,
    },
    context::{self, Context},
    failure::Misuse,
    outcome::report,
    output::remark,
    selection::stored,
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a voter may take to respond before the next one is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_secs(1);
/// The longest time until the servers accept a newly created token.
const TOKEN_DELAY: Duration = Duration::from_secs(3);

pub(crate) const DEFAULT_NAME: &str = "remote";

pub(crate) const EXAMPLES: &str = "Examples:
  photon login 10.0.0.1 --ca-sha256 HEX --user ada@example.org
  photon login 10.0.0.1 --ca-sha256 HEX --oidc
  photon login --oidc
  photon login --project shop
  photon login --all-projects

`photon user create`, `photon oidc show` and `photon token create --login` print the whole command. Without voters, it
applies to the current context. A login ends the session that it replaces.";

/// Arguments of `photon login`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("credential")))]
#[command(group(ArgGroup::new("action").args(["token", "user", "oidc", "project", "all_projects", "print"]).required(true).multiple(true)))]
pub(crate) struct Login {
    /// Comma-separated addresses or host names of voters.
    #[arg(value_delimiter = ',', requires_all = ["ca_sha256", "credential"])]
    voters: Vec<String>,
    /// SHA-256 of the public key of the cloud's CA.
    #[arg(long, value_name = "HEX", value_parser = sha256, requires = "voters")]
    ca_sha256: Option<[u8; 32]>,
    /// Token; - reads stdin, which keeps it out of the shell history.
    #[arg(long, group = "credential")]
    token: Option<Secret>,
    /// Log in as this user. The password is read from the terminal or stdin.
    #[arg(long, value_name = "NAME", group = "credential")]
    user: Option<String>,
    /// Log in through the cloud's OIDC provider, with a browser.
    #[arg(long, group = "credential")]
    oidc: bool,
    /// The provider redirects the browser to `http://127.0.0.1:PORT/`.
    #[arg(long, value_name = "PORT", default_value_t = 7281, requires = "oidc")]
    callback_port: u16,
    /// The context's project. Alone, it changes that of the current context.
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// Let the context select no project. A member's context always has one.
    #[arg(long)]
    all_projects: bool,
    /// Context name.
    #[arg(long, default_value = DEFAULT_NAME, value_parser = name)]
    name: String,
    /// Print a login command for another computer, with the current context's token.
    #[arg(long, conflicts_with_all = ["voters", "ca_sha256", "credential", "project"])]
    print: bool,
}

/// The cloud to log in to, and the name of its context.
struct Destination {
    name: String,
    voters: Vec<String>,
    ca_hash: [u8; 32],
}

impl Destination {
    /// Returns the cloud of a context that an earlier login has created.
    fn from_context(current: Option<&str>) -> Result<Self> {
        let contexts = Contexts::read(&Contexts::path()?)?;
        let message =
            "give the voters and --ca-sha256, because no earlier login has created the current context";
        let selected = contexts.select(current).ok().filter(|(_, context)| is_login(context));
        let (name, context) = selected.ok_or_else(|| Misuse(message.to_owned()))?;
        Ok(Self { name: name.to_owned(), voters: voters(context), ca_hash: ca_hash(context)? })
    }
}

fn sha256(text: &str) -> Result<[u8; 32], &'static str> {
    let bytes: Option<Vec<u8>> = (0..text.len())
        .step_by(2)
        .map(|offset| u8::from_str_radix(text.get(offset..offset + 2)?, 16).ok())
        .collect();
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or("expected 64 hexadecimal digits")
}

fn name(text: &str) -> Result<String, &'static str> {
    let is_plain =
        text.chars().all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character));
    (is_plain && !text.trim_matches('.').is_empty())
        .then(|| text.to_owned())
        .ok_or("expected letters, digits, '-', '_' and '.'")
}

fn voters(context: &Context) -> Vec<String> {
    if failover::is_forwarded(context) {
        let host = |url: &String| Some(failover::host_of(url)?.trim_matches(['[', ']']).to_owned());
        return failover::join_endpoints(context).iter().filter_map(host).collect();
    }
    failover::roster(context).iter().filter(|node| node.voter).map(|node| node.address.to_string()).collect()
}

fn ca_hash(context: &Context) -> Result<[u8; 32]> {
    authority_sha256(&fs::read(&context.ca)?).context("the context's CA is not a certificate")
}

/// Returns the `photon login` command for a context's cloud, without a credential.
pub(crate) fn command_for_cloud(context: &Context, name: &str) -> Result<String> {
    let voters = voters(context);
    ensure!(
        !voters.is_empty(),
        Misuse("other computers cannot reach this cloud; start it with `photon up --address IP`".to_owned())
    );
    let ca_hash = ca_hash(context)?.map(|byte| format!("{byte:02x}")).concat();
    Ok(format!("photon login {} --name={name} --ca-sha256 {ca_hash}", voters.join(",")))
}

/// Like [`command_for_cloud`]. The caller appends the token.
pub(crate) fn command_prefix(context: &Context, name: &str) -> Result<String> {
    Ok(command_for_cloud(context, name)? + " --token ")
}

pub(crate) async fn run(login: Login, current: Option<&str>, timeout_s: u64) -> Result<()> {
    let timeout = Duration::from_secs(timeout_s);
    if login.print {
        let context = context::load(current)?;
        let prefix = command_prefix(&context, &login.name)?;
        let token = fs::read_to_string(&context.token_file)?;
        return Ok(report(&(prefix + token.trim()))?);
    }
    let oidc = login.oidc.then_some(Method::Oidc { callback_port: login.callback_port });
    let method = login.user.map(|user| Method::Password { user }).or(oidc);
    let select_project = async |name: &str| {
        project::select(name, login.project.as_deref(), login.all_projects, timeout_s).await
    };
    if method.is_none() && login.token.is_none() {
        return Ok(report(&select_project(&context::name(current)?).await?)?);
    }
    let destination = match login.ca_sha256 {
        Some(ca_hash) => Destination { name: login.name, voters: login.voters, ca_hash },
        None => Destination::from_context(current)?,
    };
    let replaced = replaced_context(&destination)?;
    let previous_session = replaced.as_ref().and_then(session::read);
    let has_same_ca = replaced.as_ref().is_none_or(|old| has_ca(old, destination.ca_hash));
    let token = match (method, login.token.unwrap_or_default()) {
        (Some(method), _) => {
            let pin = CaPin(destination.ca_hash);
            let previous_project = previous_session.as_ref().and_then(Token::scope);
            let session =
                Box::pin(session::start(method, &destination.voters, pin, previous_project, timeout)).await;
            session.context("you are not logged in")?.expose().to_owned()
        }
        (None, token) if token.expose() == "-" => io::read_to_string(io::stdin())?,
        (None, token) => token.expose().to_owned(),
    };
    let contact = contact_any(&destination.voters, CaPin(destination.ca_hash), token.trim(), timeout_s).await;
    let contact = contact.context("you are not logged in")?;
    let context = save_context(&destination, &token, contact.clone())?;
    let digest = token.trim().parse::<Token>()?.sha256_hex();
    if !has_same_ca {
        // The previous session is not sent to a server of another CA, which may belong to another cloud.
        remark(&format!("context {} had another CA, and now trusts only the new one", destination.name));
    } else if let Some(replaced) = previous_session.filter(|session| session.sha256_hex() != digest) {
        session::end_replaced(replaced, &contact.host, contact.ca, timeout).await;
    }
    report(&format!("logged in; the current context is {}", destination.name))?;
    let has_project = login.project.is_some() || stored::of_context(Some(&destination.name))?.is_some();
    if has_project || session::read(&context).is_some() {
        report(&select_project(&destination.name).await?)?;
    }
    Ok(())
}

/// Also true if the context's CA file is lost.
fn has_ca(context: &Context, ca_hash: [u8; 32]) -> bool {
    fs::read(&context.ca).ok().is_none_or(|ca| authority_sha256(&ca) == Some(ca_hash))
}

/// Returns the context that the login replaces. Fails if its name belongs to another cloud. A cloud whose CA
/// was replaced is recognized by a voter.
fn replaced_context(destination: &Destination) -> Result<Option<Context>> {
    let name = &destination.name;
    let old = Contexts::read(&Contexts::path()?)?.contexts.remove(name);
    let shares_voter = |old: &Context| voters(old).iter().any(|voter| destination.voters.contains(voter));
    let is_same_cloud_login =
        |old: &Context| is_login(old) && (has_ca(old, destination.ca_hash) || shares_voter(old));
    ensure!(
        old.as_ref().is_none_or(is_same_cloud_login),
        Misuse(format!("there is a context {name:?} already; choose another name with --name"))
    );
    Ok(old)
}

/// Writes the context and makes it the current one.
fn save_context(login: &Destination, token: &str, contact: Contact) -> Result<Context> {
    let path = Contexts::path()?;
    let Contact { host, address, ca, response } = contact;
    let ListNodesResponse { nodes, is_operator } = response;
    // A node's own address also works while DNS is down, which this cloud may be serving.
    let is_forwarded = nodes.iter().all(|node| node.address != address.to_string());
    let mut hosts = vec![address.to_string()];
    if is_forwarded {
        hosts = login.voters.iter().filter(|voter| **voter != host).cloned().collect();
        hosts.insert(0, host);
    }
    let urls = |port| hosts.iter().map(|host| url(host, port)).collect::<Vec<_>>();

    let dir = std::path::absolute(path.with_file_name(LOGINS_DIR))?.join(&login.name);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    let context = Context {
        flaredb_endpoints: if is_operator { urls(7001) } else { Vec::new() },
        flashdns_endpoint: Some(urls(7201).join(",")),
        lightningstor_endpoint: Some(urls(7202).join(",")),
        fiberlb_endpoint: Some(urls(7203).join(",")),
        prismnet_endpoint: Some(urls(7204).join(",")),
        plasmavmc_endpoint: Some(urls(7205).join(",")),
        ca: dir.join("ca.crt"),
        token_file: dir.join("token"),
        ..Context::default()
    };
    write_atomically(&context.ca, &ca)?;
    write_atomically(&context.token_file, token.trim())?;
    write_roster(&context, nodes)?;
    let marker = dir.join(FORWARDED_FILE);
    if is_forwarded {
        write_atomically(&marker, "")?;
    } else if marker.exists() {
        fs::remove_file(marker)?;
    }
    let mut contexts = Contexts::read(&path)?;
    contexts.contexts.insert(login.name.clone(), context.clone());
    contexts.current = Some(login.name.clone());
    contexts.write(&path)?;
    Ok(context)
}

fn url(host: &str, port: u16) -> String {
    match host.parse() {
        Ok(address) => failover::url(address, port),
        Err(_name) => format!("https://{host}:{port}"),
    }
}

/// A voter that has accepted the token.
#[derive(Clone)]
struct Contact {
    /// The name or address for which its certificate is valid.
    host: String,
    address: IpAddr,
    ca: String,
    response: ListNodesResponse,
}

/// Returns the first voter that presents the pinned CA and lists the nodes, which needs a quorum.
async fn contact_any(voters: &[String], pin: CaPin, token: &str, timeout_s: u64) -> Result<Contact> {
    let mut failure = anyhow!("{} is neither an address nor a resolvable name", voters.join(","));
    let mut attempts = FuturesUnordered::new();
    for voter in voters {
        for socket in (voter.as_str(), photon_cluster::PORT).to_socket_addrs().into_iter().flatten() {
            match fetch_ca(voter, socket, pin) {
                Ok((host, ca)) => attempts.push(contact(host, socket.ip(), ca, token, timeout_s)),
                Err(error) if !failure.is::<Status>() => failure = error,
                Err(_less_specific) => {}
            }
            match timeout(ATTEMPT_DELAY, attempts.next()).await {
                Ok(Some(Ok(contact))) => return Ok(contact),
                Ok(Some(Err(error))) => failure = error,
                Ok(None) | Err(_) => {}
            }
        }
    }
    while let Some(result) = attempts.next().await {
        match result {
            Ok(contact) => return Ok(contact),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Returns the name or address for which the voter's certificate is valid, and the pinned CA certificate.
fn fetch_ca(voter: &str, socket: SocketAddr, pin: CaPin) -> Result<(String, String)> {
    // The address comes first, because a name may resolve to several nodes.
    for host in [socket.ip().to_string(), voter.to_owned()] {
        match pin.authority_pem_for(socket, &host) {
            Err(CaDiscoveryError::Stranger(_)) => {}
            result => return Ok((host, result?)),
        }
    }
    // Every node's certificate has this name, which distinguishes a missing name from a different cloud.
    pin.authority_pem_for(socket, "localhost")?;
    bail!("the cloud's certificate is not valid for {voter}; on each voter, run: photon up --tls-san {voter}")
}

async fn contact(host: String, address: IpAddr, ca: String, token: &str, timeout_s: u64) -> Result<Contact> {
    let tls = ClientTls {
        ca_pem: Some(ca.clone().into_bytes()),
        token: Some(token.parse()?),
        ..ClientTls::default()
    };
    let response = list_nodes_with_retry(&tls, &host, timeout_s).await?;
    Ok(Contact { host, address, ca, response })
}

async fn list_nodes_with_retry(tls: &ClientTls, host: &str, timeout_s: u64) -> Result<ListNodesResponse> {
    let channel = tls.endpoint(&url(host, JoinService::USUAL.port))?.connect_lazy();
    let mut client = NodesClient::with_interceptor(channel, tls.bearer());
    let started = Instant::now();
    loop {
        match client.list_nodes(request(Empty {}, Duration::from_secs(timeout_s))).await {
            // The node has just started.
            Err(status) if status.code() == Code::Unavailable && started.elapsed().as_secs() < timeout_s => {
                sleep(TOKEN_DELAY / 10).await
            }
            Err(status) if status.code() == Code::Unauthenticated && started.elapsed() < TOKEN_DELAY => {
                sleep(TOKEN_DELAY / 10).await
            }
            response => return Ok(response?.into_inner()),
        }
    }
}

/// Updates the cached node list of a `photon login` context, if it is stale.
pub(crate) async fn refresh(context_name: Option<&str>) -> Result<()> {
    let context = context::load(context_name)?;
    if !is_login(&context) {
        return Ok(());
    }
    let modified_at = fs::metadata(context.ca.with_file_name(ROSTER))?.modified()?;
    if modified_at.elapsed().is_ok_and(|age| age < REFRESH_INTERVAL) {
        return Ok(());
    }
    let response =
        timeout(REFRESH_TIMEOUT, nodes::client_for_voter(&context, "")?.list_nodes(Empty {})).await??;
    write_roster(&context, response.into_inner().nodes)
}

pub(crate) fn write_roster(context: &Context, nodes: Vec<Node>) -> Result<()> {
    ensure!(!nodes.is_empty(), "the cloud lists no nodes at the moment");
    let to_entry = |Node { name, address, voter, .. }| {
        Ok(RosterNode { name, address: address.parse()?, voter, keys: [].into() })
    };
    let roster = Roster { machines: nodes.into_iter().map(to_entry).collect::<Result<_>>()? };
    write_atomically(&context.ca.with_file_name(ROSTER), &roster.text())
}

pub(crate) fn write_atomically(path: &Path, text: &str) -> Result<()> {
    let result = WholeFile::create(path).and_then(|atomic_file| {
        atomic_file.file()?.write_all(text.as_bytes()).and_then(|()| atomic_file.finish())
    });
    result.with_context(|| format!("{} cannot be written", path.display()))
}
