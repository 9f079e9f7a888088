//! Calls any method of a project's services, with JSON requests and responses.

use std::{cell::OnceCell, collections::BTreeMap, fmt, time::Duration};

use anyhow::{Context as _, Result};
use bytes::{Buf as _, BufMut as _, Bytes};
use lightningstor_client::{S3, Trusted};
use photon_client::{
    connect::{self, AuthChannel, Credentials, LightningStor, PlasmaVmc, failover, flaredb},
    context::Context,
    storage::{self, create_session},
    translation::shell_quote,
};
use photon_records::declarations::{
    PATH_PREFIX,
    v1::{Declaration, declarations_client::DeclarationsClient},
};
use prost_reflect::MethodDescriptor;
use serde_json::Value;
use tonic::{
    Code, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use crate::{
    commands::Commands,
    json::Json as _,
    wire::{self, Service},
};

const RESPONSE_BYTES_MAX: usize = 16 << 20;
const CHECK_TIME_MAX: Duration = Duration::from_secs(120);

/// The project that a file is compared with.
#[derive(Debug)]
pub struct Project {
    /// The project's ID.
    pub id: String,
    /// The project's name.
    pub name: String,
    /// False if the caller's default project is meant.
    pub is_selected: bool,
}

/// The services of one project.
pub struct Cloud {
    context: Context,
    timeout_s: u64,
    pub(crate) project: Project,
    pub(crate) commands: Box<dyn Commands>,
    channels: BTreeMap<Service, AuthChannel>,
    /// Chosen on first use, since many members cannot reach FlareDB's port.
    database_endpoint: OnceCell<String>,
}

impl fmt::Debug for Cloud {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cloud").field("project", &self.project).finish_non_exhaustive()
    }
}

impl Cloud {
    /// Prepares the connections, which open on first use.
    pub fn new(
        context: Context,
        project: Project,
        timeout_s: u64,
        commands: Box<dyn Commands>,
    ) -> Result<Self> {
        let mut channels = BTreeMap::new();
        for (service, endpoint) in [
            (Service::PlasmaVmc, &context.plasmavmc_endpoint),
            (Service::PrismNet, &context.prismnet_endpoint),
            (Service::FiberLb, &context.fiberlb_endpoint),
            (Service::FlashDns, &context.flashdns_endpoint),
            (Service::LightningStor, &context.lightningstor_endpoint),
        ] {
            if let Some(endpoint) = endpoint {
                channels.insert(service, failover::open_channel(&context, endpoint)?);
            }
        }
        Ok(Self { context, timeout_s, project, commands, channels, database_endpoint: OnceCell::new() })
    }

    pub(crate) fn has(&self, service: Service) -> bool {
        match service {
            Service::FlareDb => !flaredb::endpoints(&self.context).is_empty(),
            _ => self.channels.contains_key(&service),
        }
    }

    /// Completes a command that the user is to run.
    pub(crate) fn with_project(&self, command: String) -> String {
        match self.project.is_selected {
            true => format!("{command} --project {}", shell_quote(&self.project.name)),
            false => command,
        }
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s)
    }

    pub(crate) fn channel(&self, service: Service) -> Result<AuthChannel> {
        if service == Service::FlareDb {
            let choose = || failover::choose(&self.context, &flaredb::endpoints(&self.context));
            return Credentials::read(&self.context)?.channel(self.database_endpoint.get_or_init(choose));
        }
        self.channels.get(&service).cloned().with_context(|| format!("the context has no {}", service.name()))
    }

    pub(crate) fn declarations(&self, service: Service) -> Result<DeclarationsClient<AuthChannel>> {
        Ok(DeclarationsClient::new(self.channel(service)?).max_decoding_message_size(RESPONSE_BYTES_MAX))
    }

    pub(crate) fn compute(&self) -> Result<PlasmaVmc> {
        PlasmaVmc::from_context(&self.context, self.timeout_s)
    }

    pub(crate) async fn s3(&self, is_read_only: bool) -> Result<S3> {
        let mut client = LightningStor::from_context(&self.context, self.timeout_s)?;
        client.project.clone_from(&self.project.id);
        let account = create_session(&client, is_read_only).await.context("could not get S3 credentials")?;
        Ok(storage::open(account, &Trusted::Ca(self.context.ca.clone()))?)
    }

    /// Encodes a request, with this project unless it names one.
    pub(crate) fn encode(&self, method: &MethodDescriptor, mut request: Value) -> Result<Vec<u8>> {
        if method.input().get_field_by_name("project").is_some() && request["project"].is_null() {
            request["project"] = self.project.id.as_str().into();
        }
        wire::encode(method.input(), &request)
    }

    pub(crate) async fn call(&self, service: Service, method: &str, request: Value) -> Result<Value> {
        self.send(service, method, request, None).await
    }

    pub(crate) async fn send(
        &self,
        service: Service,
        method: &str,
        request: Value,
        declaration: Option<&Declaration>,
    ) -> Result<Value> {
        // A health check has a time limit of its own.
        let timeout = self.timeout() + if method == "CheckMember" { CHECK_TIME_MAX } else { Duration::ZERO };
        let method = service.method(method)?;
        let mut request = connect::request(self.encode(&method, request)?, timeout);
        let mut path = wire::path(&method);
        if let Some(declaration) = declaration {
            declaration.attach(&mut request);
            path.insert_str(0, PATH_PREFIX);
        }
        let mut client = Grpc::new(self.channel(service)?).max_decoding_message_size(RESPONSE_BYTES_MAX);
        client.ready().await?;
        let response = Box::pin(client.unary(request, path.parse()?, Unparsed)).await?;
        wire::decode(method.output(), response.get_ref())
    }

    /// Returns the entries of all pages.
    pub(crate) async fn list(
        &self,
        service: Service,
        method: &str,
        mut request: Value,
    ) -> Result<Vec<Value>> {
        let descriptor = service.method(method)?;
        let list =
            descriptor.output().fields().find(|field| field.is_list()).context("the call has no list")?;
        request["page_size"] = descriptor.input().get_field_by_name("page_size").map(|_| 1_000).into();
        let mut entries = Vec::new();
        loop {
            let response = self.call(service, method, request.clone()).await;
            let mut page = response.with_context(|| {
                format!("{} did not list the {}", service.name(), list.name().replace('_', " "))
            })?;
            entries.extend_from_slice(page[list.name()].items());
            if page["next_page_token"].text().is_empty() {
                return Ok(entries);
            }
            request["page_token"] = page["next_page_token"].take();
        }
    }
}

pub(crate) fn has_code(error: &anyhow::Error, code: Code) -> bool {
    error.downcast_ref::<Status>().is_some_and(|status| status.code() == code)
}

/// Passes encoded messages through.
struct Unparsed;

impl Codec for Unparsed {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Unparsed {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Unparsed {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
