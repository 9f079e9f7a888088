//! `photon login`: a context for another computer, from one line.
//!
//! The line has the voters' addresses, the hash of the CA's key and a token. The token goes only to a server that this CA has signed.

use std::{
    fs,
    io::{self, Write as _},
    net::{IpAddr, ToSocketAddrs as _},
    os::unix::fs::DirBuilderExt as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use photon_join::{
    ROSTER,
    cloud::{Empty, ListNodesResponse, Node, nodes_client::NodesClient},
};
use photon_runtime::{
    ClientTls, Introduction, Secret, WholeFile, authority_sha256,
    operator::Contexts,
    roster::{Listed, Roster},
};
use photon_up::layout::JoinService;
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::{
    connect::{
        failover::{self, url},
        nodes, request,
    },
    context::{self, Context},
    failure::Misuse,
    outcome::report,
};

/// The folder beside the contexts, with one for each login.
const FOLDER: &str = "logins";
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// A new token counts after at most this time.
const TOKEN_DELAY: Duration = Duration::from_secs(3);

/// Where the cloud is, and who you are.
#[derive(Debug, Args)]
pub(crate) struct Login {
    /// Comma-separated addresses or host names of voters.
    #[arg(value_delimiter = ',', required_unless_present = "print")]
    voters: Vec<String>,
    /// SHA-256 of the public key of the cloud's CA.
    #[arg(long, value_name = "HEX", value_parser = sha256, required_unless_present = "print")]
    ca_sha256: Option<[u8; 32]>,
    /// Token; - reads stdin, which keeps it out of the shell history.
    #[arg(long, required_unless_present = "print")]
    token: Option<Secret>,
    /// Context name.
    #[arg(long, default_value = "remote", value_parser = name)]
    name: String,
    /// Print a login command for another computer, with the current context's token.
    #[arg(long, conflicts_with_all = ["voters", "ca_sha256", "token"])]
    print: bool,
}

fn sha256(text: &str) -> Result<[u8; 32], &'static str> {
    let bytes: Option<Vec<u8>> =
        (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect();
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or("expected 64 hexadecimal digits")
}

fn name(text: &str) -> Result<String, &'static str> {
    let is_plain =
        text.chars().all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character));
    (is_plain && !text.trim_matches('.').is_empty())
        .then(|| text.to_owned())
        .ok_or("expected letters, digits, '-', '_' and '.'")
}

/// Whether `photon login` has made a context.
pub(crate) fn is_login(context: &Context) -> bool {
    context.ca.ancestors().nth(2).is_some_and(|folder| folder.ends_with(FOLDER))
}

/// The line for the cloud of a context, up to the token.
pub(crate) fn command(context: &Context, name: &str) -> Result<String> {
    let voters: Vec<_> = failover::roster(context)
        .iter()
        .filter(|node| node.voter)
        .map(|node| node.address.to_string())
        .collect();
    ensure!(
        !voters.is_empty(),
        Misuse("other computers cannot reach this cloud; start it with `photon up --address IP`".to_owned())
    );
    let authority =
        authority_sha256(&fs::read(&context.ca)?).context("the context's CA is not a certificate")?;
    let authority = authority.map(|byte| format!("{byte:02x}")).concat();
    Ok(format!("photon login {} --name={name} --ca-sha256 {authority} --token ", voters.join(",")))
}

pub(crate) async fn run(login: Login, current: Option<&str>, timeout_s: u64) -> Result<()> {
    let Some((authority, token)) = login.ca_sha256.zip(login.token) else {
        let context = context::load(current)?;
        return Ok(report(
            &(command(&context, &login.name)? + fs::read_to_string(&context.token_file)?.trim()),
        )?);
    };
    let token =
        if token.expose() == "-" { io::read_to_string(io::stdin())? } else { token.expose().to_owned() };
    let path = Contexts::path()?;
    let mut contexts = Contexts::read(&path)?;
    let is_renewed = |old: &Context| {
        is_login(old) && fs::read(&old.ca).ok().is_none_or(|ca| authority_sha256(&ca) == Some(authority))
    };
    ensure!(
        contexts.contexts.get(&login.name).is_none_or(is_renewed),
        Misuse(format!("there is a context {:?} already; choose another name with --name", login.name))
    );
    let (address, ca) = introduce(&login.voters, Introduction(authority))?;
    let tls = ClientTls {
        ca_pem: Some(ca.clone().into_bytes()),
        token: Some(token.trim().parse()?),
        ..ClientTls::default()
    };
    let ListNodesResponse { nodes, is_operator } =
        first_call(&tls, address, timeout_s).await.context("you are not logged in")?;

    let folder = std::path::absolute(path.with_file_name(FOLDER))?.join(&login.name);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    let context = Context {
        flaredb_endpoints: is_operator.then(|| url(address, 7001)).into_iter().collect(),
        flashdns_endpoint: Some(url(address, 7201)),
        lightningstor_endpoint: Some(url(address, 7202)),
        fiberlb_endpoint: Some(url(address, 7203)),
        prismnet_endpoint: Some(url(address, 7204)),
        plasmavmc_endpoint: Some(url(address, 7205)),
        ca: folder.join("ca.crt"),
        token_file: folder.join("token"),
        ..Context::default()
    };
    write(&context.ca, &ca)?;
    write(&context.token_file, token.trim())?;
    write_roster(&context, nodes)?;
    contexts.contexts.insert(login.name.clone(), context);
    contexts.current = Some(login.name.clone());
    contexts.write(&path)?;
    Ok(report(&format!("logged in; the current context is {}", login.name))?)
}

/// The first voter that shows the CA's certificate, and that certificate.
fn introduce(voters: &[String], authority: Introduction) -> Result<(IpAddr, String)> {
    let mut failure = anyhow!("{} is neither an address nor a resolvable name", voters.join(","));
    for voter in
        voters.iter().flat_map(|voter| (voter.as_str(), photon_join::PORT).to_socket_addrs()).flatten()
    {
        match authority.authority_pem(voter) {
            Ok(ca) => return Ok((voter.ip(), ca)),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure.context("you are not logged in"))
}

async fn first_call(tls: &ClientTls, address: IpAddr, timeout_s: u64) -> Result<ListNodesResponse> {
    let channel = tls.endpoint(&url(address, JoinService::USUAL.port))?.connect_lazy();
    let (mut client, started) = (NodesClient::with_interceptor(channel, tls.bearer()), Instant::now());
    loop {
        match client.list_nodes(request(Empty {}, Duration::from_secs(timeout_s))).await {
            // The node has just started.
            Err(status) if status.code() == Code::Unavailable && started.elapsed().as_secs() < timeout_s => {
                sleep(TOKEN_DELAY / 10).await
            }
            Err(status) if status.code() == Code::Unauthenticated && started.elapsed() < TOKEN_DELAY => {
                sleep(TOKEN_DELAY / 10).await
            }
            answer => return Ok(answer?.into_inner()),
        }
    }
}

/// Has a login learn of the nodes that have come and gone.
pub(crate) async fn refresh(named: Option<&str>) -> Result<()> {
    let context = context::load(named)?;
    if !is_login(&context)
        || fs::metadata(context.ca.with_file_name(ROSTER))?
            .modified()?
            .elapsed()
            .is_ok_and(|age| age < REFRESH_INTERVAL)
    {
        return Ok(());
    }
    let listed = timeout(REFRESH_TIMEOUT, nodes::at_voter(&context, "")?.list_nodes(Empty {})).await??;
    write_roster(&context, listed.into_inner().nodes)
}

fn write_roster(context: &Context, nodes: Vec<Node>) -> Result<()> {
    ensure!(!nodes.is_empty(), "the cloud lists no nodes at the moment");
    let listed = |Node { name, address, voter, .. }| {
        Ok(Listed { name, address: address.parse()?, voter, keys: [].into() })
    };
    write(
        &context.ca.with_file_name(ROSTER),
        &Roster { machines: nodes.into_iter().map(listed).collect::<Result<_>>()? }.text(),
    )
}

fn write(path: &Path, text: &str) -> Result<()> {
    let written = WholeFile::create(path)
        .and_then(|whole| whole.file()?.write_all(text.as_bytes()).and_then(|()| whole.finish()));
    written.with_context(|| format!("{} cannot be written", path.display()))
}
