//! Changes of a load balancer that its answers show, there and back, one kind beside the other.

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

use super::super::{Member, NAME, members};
use crate::{
    cloud::Cloud,
    ports,
    s3::{Answer, Connection},
};

/// Of each kind. With an even number, all is as before in the end.
const CHANGES: usize = 250;
/// From one change of a kind to the next, so that all of them take a bit less than a minute.
const BETWEEN: Duration = Duration::from_millis(230);
/// New clients in a row that must see a change, as each worker of the load balancer hears of it by itself.
const CLIENTS: usize = 8;
const SEEN_AT_MOST: Duration = Duration::from_secs(10);
/// What is there only now and then.
const CHANGING: &str = "changing";

/// What is changed. Each has two states, which take turns.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// A member is there, or its backup has to answer.
    Member,
    /// There is no such port, or there is.
    Listener,
    /// One of two, which different authorities have signed.
    Certificate,
    /// A path is served, or refused.
    Policy,
}

const KINDS: [Kind; 4] = [Kind::Member, Kind::Listener, Kind::Certificate, Kind::Policy];

/// A load balancer, and what is changed of it.
pub(super) struct Edits {
    api: (Channel, BearerToken),
    pub(super) http: u16,
    pub(super) https: u16,
    /// The port of the listener that comes and goes.
    changing: u16,
    /// The first one comes and goes.
    members: Vec<Member>,
    identities: [Identity; 2],
}

/// A certificate, and who believes it.
struct Identity {
    spec: CertificateSpec,
    client: ClientTls,
}

impl Identity {
    /// Makes it in a folder of its own, with an authority of its own.
    fn new(cloud: &Cloud, folder: &Path) -> Result<Self> {
        let dir = folder.display().to_string();
        cloud.photon(&["pki", "init", "--dir", &dir, "--cluster", NAME])?;
        let of = ["--service", "fiberlb", "--node", "1", "--address", "127.0.0.1"];
        cloud.photon(&[&["pki", "issue", "--dir", dir.as_str()][..], &of].concat())?;
        let spec = CertificateSpec {
            certificate: Some(fs::read(folder.join("fiberlb-1.crt"))?),
            private_key: Some(fs::read(folder.join("fiberlb-1.key"))?),
            ..CertificateSpec::default()
        };
        let client = ClientTls { ca_pem: Some(fs::read(folder.join("ca.crt"))?), ..ClientTls::default() };
        Ok(Self { spec, client })
    }

    /// Whether a client that believes this one alone gets a connection.
    async fn is_shown(&self, port: u16) -> Result<bool> {
        // Each client begins anew: whoever comes back with a ticket is shown no certificate.
        let endpoint = self.client.endpoint(&format!("https://127.0.0.1:{port}"))?;
        Ok(endpoint.connect().await.is_ok())
    }
}

impl Edits {
    /// Creates the load balancer. Whatever clients ask for below `/lasting/` goes to a member of its own.
    pub(super) async fn prepare(cloud: &Cloud, folder: &Path, lasting: &str) -> Result<Self> {
        let members = members(folder, &["first", "backup"]).await?;
        let identities =
            [Identity::new(cloud, &folder.join("pki-1"))?, Identity::new(cloud, &folder.join("pki-2"))?];
        let free = ports::free(3)?;
        let [http, https, changing] = [free[0], free[1], free[2]];
        let listen = format!("{http}/http,{https}/https");
        let file = |name: &str| folder.join("pki-1").join(name).display().to_string();
        let (certificate, key) = (file("fiberlb-1.crt"), file("fiberlb-1.key"));
        #[rustfmt::skip]
        cloud.photon(&[
            "lb", "create", NAME, "--listen", &listen, "--certificate", &certificate, "--key", &key,
            "--member", &members[0].address, "--check", "none",
        ])?;
        cloud.photon(&["lb", "member", "add", NAME, &members[1].address, "--backup"])?;
        cloud.photon(&["lb", "pool", "create", NAME, "lasting", "--member", lasting, "--check", "none"])?;
        let listener = format!("{NAME}-{http}");
        let condition = ["--if", "path starts with /lasting/", "--to-pool", "lasting"];
        cloud.photon(&[&["lb", "policy", "create", listener.as_str()][..], &condition].concat())?;
        Ok(Self { api: cloud.balancer_api()?, http, https, changing, members, identities })
    }

    /// Makes a thousand changes; returns how long after its answer each was in force.
    pub(super) async fn make_all(&self) -> Result<Vec<Duration>> {
        let in_force = try_join_all(KINDS.map(|kind| self.keep_changing(kind))).await?;
        Ok(in_force.concat())
    }

    /// Makes one change of each kind.
    pub(super) async fn make_one_of_each(&self) -> Result<()> {
        for kind in KINDS {
            self.change(kind, true).await?;
            self.until_seen(kind, true).await?;
        }
        Ok(())
    }

    async fn keep_changing(&self, kind: Kind) -> Result<Vec<Duration>> {
        let (mut pace, mut in_force) = (interval(BETWEEN), Vec::new());
        for number in 0..CHANGES {
            pace.tick().await;
            let is_second = number % 2 == 0;
            let changed = self.change(kind, is_second).await;
            changed.with_context(|| format!("change {number} of a {kind:?}"))?;
            in_force.push(self.until_seen(kind, is_second).await?);
        }
        Ok(in_force)
    }

    /// How long it takes until the first of several clients in a row that all see a state.
    async fn until_seen(&self, kind: Kind, is_second: bool) -> Result<Duration> {
        let (answered, mut in_force, mut clients) = (Instant::now(), Duration::ZERO, 0);
        while clients < CLIENTS {
            if !self.is_seen(kind, is_second).await? {
                clients = 0;
                ensure!(answered.elapsed() < SEEN_AT_MOST, "a change of a {kind:?} is not in force");
                continue;
            }
            if clients == 0 {
                in_force = answered.elapsed();
            }
            clients += 1;
        }
        Ok(in_force)
    }

    async fn is_seen(&self, kind: Kind, is_second: bool) -> Result<bool> {
        let is_second_seen = match kind {
            Kind::Member => get(self.http, "/").await?.must_be(200)?.data == b"backup",
            // A port that is going may still take a connection, and then break it off.
            Kind::Listener => get(self.changing, "/").await.is_ok(),
            Kind::Certificate => {
                return self.identities[usize::from(is_second)].is_shown(self.https).await;
            }
            Kind::Policy => get(self.http, "/changing").await?.status == 403,
        };
        Ok(is_second_seen == is_second)
    }

    async fn change(&self, kind: Kind, is_second: bool) -> Result<()> {
        match kind {
            Kind::Member => self.change_member(is_second).await,
            Kind::Listener => self.change_listener(is_second).await,
            Kind::Certificate => self.change_certificate(is_second).await,
            Kind::Policy => self.change_policy(is_second).await,
        }
    }

    async fn change_member(&self, is_gone: bool) -> Result<()> {
        let (channel, token) = self.api.clone();
        let mut client = MembersClient::with_interceptor(channel, token);
        let (pool, member) = (NAME.to_owned(), self.members[0].address.clone());
        if is_gone {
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

    async fn change_listener(&self, is_there: bool) -> Result<()> {
        let (channel, token) = self.api.clone();
        let mut client = ListenersClient::with_interceptor(channel, token);
        if !is_there {
            let listener = CHANGING.to_owned();
            client.delete_listener(DeleteListenerRequest { listener, ..Default::default() }).await?;
            return Ok(());
        }
        let spec = ListenerSpec {
            name: Some(CHANGING.to_owned()),
            protocol_port: Some(self.changing.into()),
            default_pool: Some(NAME.to_owned()),
            ..ListenerSpec::default()
        };
        let load_balancer = NAME.to_owned();
        // An answer that waits for the machines would hide how long they take.
        let request =
            CreateListenerRequest { load_balancer, spec: Some(spec), no_wait: true, ..Default::default() };
        client.create_listener(request).await?;
        Ok(())
    }

    async fn change_certificate(&self, is_second: bool) -> Result<()> {
        let (channel, token) = self.api.clone();
        let mut client = CertificatesClient::with_interceptor(channel, token);
        let spec = Some(self.identities[usize::from(is_second)].spec.clone());
        let certificate = NAME.to_owned();
        let request = UpdateCertificateRequest { certificate, spec, ..Default::default() };
        client.update_certificate(request).await?;
        Ok(())
    }

    async fn change_policy(&self, is_there: bool) -> Result<()> {
        let (channel, token) = self.api.clone();
        let mut client = PoliciesClient::with_interceptor(channel, token);
        let (listener, policy) = (format!("{NAME}-{}", self.http), CHANGING.to_owned());
        if !is_there {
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

/// What a new client gets from a path.
async fn get(port: u16, path: &str) -> Result<Answer> {
    let mut connection = Connection::open(&format!("127.0.0.1:{port}")).await?;
    connection.send(format!("GET {path} HTTP/1.1\r\nHost: web.example\r\n\r\n").as_bytes()).await?;
    connection.answer().await
}
