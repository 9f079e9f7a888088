//! Calls any method of a project's services, with JSON requests and responses.

use std::{cell::OnceCell, collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result};
use bytes::{Buf as _, BufMut as _, Bytes};
use lightningstor_client::{S3, Trusted};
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

use super::{
    json::Json as _,
    wire::{self, Service},
};
use crate::{
    connect::{self, AuthChannel, Credentials, LightningStor, failover, flaredb},
    context::Context,
    output::Output,
    selection::lookup::{self, Project},
    service::Session,
    storage::{self, local_cloud::create_session},
};

const RESPONSE_BYTES_MAX: usize = 16 << 20;

pub(super) struct Cloud {
    context: Context,
    timeout_s: u64,
    pub(super) project: Project,
    /// False if the caller's default project is meant.
    pub(super) is_selected: bool,
    channels: BTreeMap<Service, AuthChannel>,
    /// Chosen on first use, since many members cannot reach FlareDB's port.
    database_endpoint: OnceCell<String>,
}

impl Cloud {
    pub(super) async fn connect(context: Context, project: &str, timeout_s: u64) -> Result<Self> {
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
        let is_selected = !project.is_empty();
        let project =
            lookup::find(&context, project, timeout_s).await.context("the project cannot be used")?;
        Ok(Self { context, timeout_s, project, is_selected, channels, database_endpoint: OnceCell::new() })
    }

    pub(super) fn has(&self, service: Service) -> bool {
        match service {
            Service::FlareDb => !flaredb::endpoints(&self.context).is_empty(),
            _ => self.channels.contains_key(&service),
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s)
    }

    pub(super) fn channel(&self, service: Service) -> Result<AuthChannel> {
        if service == Service::FlareDb {
            let choose = || failover::choose(&self.context, &flaredb::endpoints(&self.context));
            return Credentials::read(&self.context)?.channel(self.database_endpoint.get_or_init(choose));
        }
        self.channels.get(&service).cloned().with_context(|| format!("the context has no {}", service.name()))
    }

    pub(super) fn declarations(&self, service: Service) -> Result<DeclarationsClient<AuthChannel>> {
        Ok(DeclarationsClient::new(self.channel(service)?).max_decoding_message_size(RESPONSE_BYTES_MAX))
    }

    /// Returns a session as the service's own commands have it.
    pub(super) fn session<S>(&self, connect: fn(&Context, u64) -> Result<S>) -> Result<Session<S>> {
        let client = connect(&self.context, self.timeout_s)?;
        Ok(Session { client, project: self.project.id.clone(), output: Output::Table })
    }

    pub(super) async fn s3(&self, is_read_only: bool) -> Result<S3> {
        let mut client = LightningStor::from_context(&self.context, self.timeout_s)?;
        client.project.clone_from(&self.project.id);
        let account = create_session(&client, is_read_only).await.context("could not get S3 credentials")?;
        Ok(storage::open(account, &Trusted::Ca(self.context.ca.clone()))?)
    }

    /// Encodes a request, with this project unless it names one.
    pub(super) fn encode(&self, method: &MethodDescriptor, mut request: Value) -> Result<Vec<u8>> {
        if method.input().get_field_by_name("project").is_some() && request["project"].is_null() {
            request["project"] = self.project.id.as_str().into();
        }
        wire::encode(method.input(), &request)
    }

    pub(super) async fn call(&self, service: Service, method: &str, request: Value) -> Result<Value> {
        self.send(service, method, request, None).await
    }

    pub(super) async fn send(
        &self,
        service: Service,
        method: &str,
        request: Value,
        declaration: Option<&Declaration>,
    ) -> Result<Value> {
        let method = service.method(method)?;
        let mut request = connect::request(self.encode(&method, request)?, self.timeout());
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
    pub(super) async fn list(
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

pub(super) fn has_code(error: &anyhow::Error, code: Code) -> bool {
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
