//! Toggles four kinds of load balancer settings concurrently, and observes each change in the responses.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use fiberlb_proto::v1::{
    CertificateSpec, CompareType, CreateListenerRequest, CreateMemberRequest, CreatePolicyRequest,
    DeleteListenerRequest, DeleteMemberRequest, DeletePolicyRequest, ListenerSpec, MemberSpec, PolicyAction,
    PolicyRule, PolicyRules, PolicySpec, RuleType, UpdateCertificateRequest,
    certificates_client::CertificatesClient, listeners_client::ListenersClient,
    members_client::MembersClient, policies_client::PoliciesClient,
};
use futures::future::try_join_all;
use photon_runtime::client::{BearerToken, ClientTls};
use tokio::time::interval;
use tonic::transport::Channel;

use super::super::{Member, NAME, start_members};
use crate::{
    cloud::Cloud,
    ports,
    s3::{Connection, HttpResponse},
};

/// Changes per kind. An even number restores the initial state.
const CHANGES: usize = 250;
/// Chosen so that all changes take just under a minute.
const CHANGE_INTERVAL: Duration = Duration::from_millis(230);
/// The number of consecutive new connections that must see a change, because each worker applies it
/// independently.
const CLIENTS: usize = 8;
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The name of the listener and the policy that are repeatedly created and deleted.
const CHANGING: &str = "changing";

/// A setting that alternates between an initial and a toggled state.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Toggling deletes the primary member, so the backup responds.
    Member,
    /// Toggling creates an extra listener.
    Listener,
    /// Toggling switches to a certificate from another CA.
    Certificate,
    /// Toggling creates a policy that rejects a path.
    Policy,
}

const KINDS: [Kind; 4] = [Kind::Member, Kind::Listener, Kind::Certificate, Kind::Policy];

/// A load balancer and the resources that are toggled.
pub(super) struct Edits {
    api: (Channel, BearerToken),
    pub(super) http: u16,
    pub(super) https: u16,
    /// The port of the extra listener.
    extra_port: u16,
    /// The primary member, then the backup.
    members: Vec<Member>,
    identities: [Identity; 2],
}

/// A certificate, and client settings that trust only its CA.
struct Identity {
    spec: CertificateSpec,
    client: ClientTls,
}

impl Identity {
    /// Creates a CA and a certificate in `dir`.
    fn new(cloud: &Cloud, dir: &Path) -> Result<Self> {
        let dir_arg = dir.display().to_string();
        cloud.photon(&["pki", "init", "--dir", &dir_arg, "--cluster", NAME])?;
        let subject_flags = ["--service", "fiberlb", "--node", "1", "--address", "127.0.0.1"];
        cloud.photon(&[&["pki", "issue", "--dir", dir_arg.as_str()][..], &subject_flags].concat())?;
        let spec = CertificateSpec {
            certificate: Some(fs::read(dir.join("fiberlb-1.crt"))?),
            private_key: Some(fs::read(dir.join("fiberlb-1.key"))?),
            ..CertificateSpec::default()
        };
        let client = ClientTls { ca_pem: Some(fs::read(dir.join("ca.crt"))?), ..ClientTls::default() };
        Ok(Self { spec, client })
    }

    /// Whether `port` serves this certificate.
    async fn is_served(&self, port: u16) -> Result<bool> {
        // Use a fresh client, because a resumed session does not receive a certificate.
        let endpoint = self.client.endpoint(&format!("https://127.0.0.1:{port}"))?;
        Ok(endpoint.connect().await.is_ok())
    }
}

impl Edits {
    /// Creates the load balancer. Requests under `/lasting/` are routed to `long_lived_member`.
    pub(super) async fn prepare(cloud: &Cloud, dir: &Path, long_lived_member: &str) -> Result<Self> {
        let members = start_members(dir, &["first", "backup"]).await?;
        let identities =
            [Identity::new(cloud, &dir.join("pki-1"))?, Identity::new(cloud, &dir.join("pki-2"))?];
        let free = ports::free(3)?;
        let http = free[0];
        let https = free[1];
        let extra_port = free[2];
        let listen = format!("{http}/http,{https}/https");
        let file = |name: &str| dir.join("pki-1").join(name).display().to_string();
        let certificate = file("fiberlb-1.crt");
        let key = file("fiberlb-1.key");
        #[rustfmt::skip]
        cloud.photon(&[
            "lb", "create", NAME, "--listen", &listen, "--certificate", &certificate, "--key", &key,
            "--member", &members[0].address, "--check", "none",
        ])?;
        cloud.photon(&["lb", "member", "add", NAME, &members[1].address, "--backup"])?;
        cloud.photon(&[
            "lb",
            "pool",
            "create",
            NAME,
            "lasting",
            "--member",
            long_lived_member,
            "--check",
            "none",
        ])?;
        let listener = format!("{NAME}-{http}");
        let condition = ["--if", "path starts with /lasting/", "--to-pool", "lasting"];
        cloud.photon(&[&["lb", "policy", "create", listener.as_str()][..], &condition].concat())?;
        Ok(Self { api: cloud.balancer_api()?, http, https, extra_port, members, identities })
    }

    /// Makes a thousand changes, and returns each one's time from the API response until it took effect.
    pub(super) async fn apply_all(&self) -> Result<Vec<Duration>> {
        let latencies = try_join_all(KINDS.map(|kind| self.keep_changing(kind))).await?;
        Ok(latencies.concat())
    }

    /// Makes one change of each kind.
    pub(super) async fn apply_one_of_each(&self) -> Result<()> {
        for kind in KINDS {
            self.change(kind, true).await?;
            self.measure_propagation(kind, true).await?;
        }
        Ok(())
    }

    async fn keep_changing(&self, kind: Kind) -> Result<Vec<Duration>> {
        let mut ticker = interval(CHANGE_INTERVAL);
        let mut latencies = Vec::new();
        for number in 0..CHANGES {
            ticker.tick().await;
            let is_toggled = number % 2 == 0;
            let result = self.change(kind, is_toggled).await;
            result.with_context(|| format!("change {number} of a {kind:?}"))?;
            latencies.push(self.measure_propagation(kind, is_toggled).await?);
        }
        Ok(latencies)
    }

    /// Waits until [`CLIENTS`] consecutive connections see the state. Returns the time until the first of
    /// them.
    async fn measure_propagation(&self, kind: Kind, is_toggled: bool) -> Result<Duration> {
        let acknowledged_at = Instant::now();
        let mut latency = Duration::ZERO;
        let mut streak = 0;
        while streak < CLIENTS {
            if !self.is_seen(kind, is_toggled).await? {
                streak = 0;
                ensure!(
                    acknowledged_at.elapsed() < PROPAGATION_TIMEOUT,
                    "a change of a {kind:?} did not take effect"
                );
                continue;
            }
            if streak == 0 {
                latency = acknowledged_at.elapsed();
            }
            streak += 1;
        }
        Ok(latency)
    }

    async fn is_seen(&self, kind: Kind, is_toggled: bool) -> Result<bool> {
        let appears_toggled = match kind {
            Kind::Member => get(self.http, "/").await?.expect_status(200)?.data == b"backup",
            // A listener that is being removed may still accept a connection and then reset it.
            Kind::Listener => get(self.extra_port, "/").await.is_ok(),
            Kind::Certificate => {
                return self.identities[usize::from(is_toggled)].is_served(self.https).await;
            }
            Kind::Policy => get(self.http, "/changing").await?.status == 403,
        };
        Ok(appears_toggled == is_toggled)
    }

    async fn change(&self, kind: Kind, is_toggled: bool) -> Result<()> {
        match kind {
            Kind::Member => self.change_member(is_toggled).await,
            Kind::Listener => self.change_listener(is_toggled).await,
            Kind::Certificate => self.change_certificate(is_toggled).await,
            Kind::Policy => self.change_policy(is_toggled).await,
        }
    }

    async fn change_member(&self, should_delete: bool) -> Result<()> {
        let (channel, token) = self.api.clone();
        let mut client = MembersClient::with_interceptor(channel, token);
        let pool = NAME.to_owned();
        let member = self.members[0].address.clone();
        if should_delete {
            client.delete_member(DeleteMemberRequest { pool, member, ..Default::default() }).await?;
            return Ok(());
        }
        let (address, port) = member.rsplit_once(':').context("a member has no port")?;
        let spec = MemberSpec {
            address: Some(address.to_owned()),
            protocol_port: Some(port.parse()?),
            ..MemberSpec::default()
        };
        client.create_member(CreateMemberRequest { pool, spec: Some(spec), ..Default::default() }).await?;
        Ok(())
    }

    async fn change_listener(&self, should_create: bool) -> Result<()> {
        let (channel, token) = self.api.clone();
        let mut client = ListenersClient::with_interceptor(channel, token);
        if !should_create {
            let listener = CHANGING.to_owned();
            client.delete_listener(DeleteListenerRequest { listener, ..Default::default() }).await?;
            return Ok(());
        }
        let spec = ListenerSpec {
            name: Some(CHANGING.to_owned()),
            protocol_port: Some(self.extra_port.into()),
            default_pool: Some(NAME.to_owned()),
            ..ListenerSpec::default()
        };
        let load_balancer = NAME.to_owned();
        // If the API waited for the nodes, their delay would not be measured.
        let request =
            CreateListenerRequest { load_balancer, spec: Some(spec), no_wait: true, ..Default::default() };
        client.create_listener(request).await?;
        Ok(())
    }

    async fn change_certificate(&self, is_toggled: bool) -> Result<()> {
        let (channel, token) = self.api.clone();
        let mut client = CertificatesClient::with_interceptor(channel, token);
        let spec = Some(self.identities[usize::from(is_toggled)].spec.clone());
        let certificate = NAME.to_owned();
        let request = UpdateCertificateRequest { certificate, spec, ..Default::default() };
        client.update_certificate(request).await?;
        Ok(())
    }

    async fn change_policy(&self, should_create: bool) -> Result<()> {
        let (channel, token) = self.api.clone();
        let mut client = PoliciesClient::with_interceptor(channel, token);
        let listener = format!("{NAME}-{}", self.http);
        let policy = CHANGING.to_owned();
        if !should_create {
            client.delete_policy(DeletePolicyRequest { listener, policy, ..Default::default() }).await?;
            return Ok(());
        }
        let rule = PolicyRule {
            r#type: RuleType::Path.into(),
            compare_type: CompareType::EqualTo.into(),
            value: "/changing".to_owned(),
            ..PolicyRule::default()
        };
        let spec = PolicySpec {
            name: Some(policy),
            action: PolicyAction::Reject.into(),
            rules: Some(PolicyRules { rules: vec![rule] }),
            ..PolicySpec::default()
        };
        client
            .create_policy(CreatePolicyRequest { listener, spec: Some(spec), ..Default::default() })
            .await?;
        Ok(())
    }
}

/// Requests `path` on a new connection.
async fn get(port: u16, path: &str) -> Result<HttpResponse> {
    let mut connection = Connection::open(&format!("127.0.0.1:{port}")).await?;
    connection.send(format!("GET {path} HTTP/1.1\r\nHost: web.example\r\n\r\n").as_bytes()).await?;
    connection.read_response().await
}
