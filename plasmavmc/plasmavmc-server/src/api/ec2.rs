//! The EC2 Query API (2016-11-15), for boto3, the AWS CLI and tools built on them.
//!
//! Each action is translated into calls of the gRPC handlers on behalf of the signer, so no rule is
//! implemented twice. Requests are signed with LightningSTOR access keys ([`signing_keys`]). The signer acts
//! as a member of the key's project, and can make changes unless the key is read-only.
//!
//! # Differences from AWS
//! - A name is accepted wherever an ID is.
//! - A project is one VPC. An EC2 subnet is a PrismNET network, covering both its IPv4 and IPv6 subnets.
//! - Each instance is described as a separate reservation.
//! - Unsupported parameters are rejected.

mod attributes;
mod audit;
mod call;
mod console;
mod fault;
mod form;
mod ids;
mod images;
mod instance_actions;
mod instance_metadata;
mod instance_view;
mod instances;
mod key_pairs;
mod lists;
mod networks;
mod run;
mod signing_keys;
mod tags;
mod terminated;
mod types;
mod volumes;
mod xml;
mod zones;

use std::sync::Arc;

use axum::{
    Router,
    body::Bytes,
    extract::{State, rejection::BytesRejection},
    http::{StatusCode, header::CONTENT_TYPE, request::Parts},
    response::{IntoResponse as _, Response},
    routing::any,
};
use futures::{FutureExt as _, future::BoxFuture};
use lightningstor_sigv4::Endpoint;
use photon_runtime::{ConfigError, Context};
use uuid::Uuid;

pub(crate) use self::instance_metadata::InstanceLocation;
use self::{
    call::Call,
    fault::{Code, Fault},
    signing_keys::SigningKeys,
    terminated::Terminated,
    xml::Xml,
};
use super::{Api, concurrency::CallKind};
use crate::config::Ec2Config;

/// The service name in the SigV4 credential scope.
const SERVICE: &str = "ec2";

/// The state of the EC2 endpoint, shared between clones.
#[derive(Clone)]
pub(crate) struct Ec2(Arc<Inner>);

struct Inner {
    api: Api,
    signing_keys: SigningKeys,
    terminated: Terminated,
    /// The region and service that requests must be signed for.
    endpoint: Endpoint,
}

impl Ec2 {
    /// Creates the endpoint and starts tracking terminated instances.
    pub(crate) fn start(api: &Api, config: &Ec2Config, context: &Context) -> Result<Self, ConfigError> {
        let signing_keys = SigningKeys::new(config, context)?;
        let terminated = Terminated::default();
        let watcher = terminated.clone().follow(api.editor.store().clone());
        let shutdown = context.tasks.shutdown();
        context.tasks.spawn("terminated instances", async move {
            let _stopped = shutdown.run_until_cancelled(watcher).await;
        });
        let endpoint = Endpoint { region: config.region.clone(), service: SERVICE.to_owned() };
        Ok(Self(Arc::new(Inner { api: api.clone(), signing_keys, terminated, endpoint })))
    }

    /// Returns the routes of the EC2 listener.
    pub(crate) fn routes(self) -> Router {
        Router::new().route("/", any(handle_request)).fallback(handle_unknown_path).with_state(self)
    }
}

async fn handle_request(
    State(ec2): State<Ec2>,
    parts: Parts,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    let request_id = Uuid::new_v4().to_string();
    let result = match body {
        Ok(body) => execute(ec2, &parts, &body).await,
        Err(error) => Err(Fault::new(Code::TooLarge, error.body_text())),
    };
    let (status, document) = match result {
        Ok((action, response)) => (StatusCode::OK, response.into_action_response(&action, &request_id)),
        Err(fault) => fault.render(&request_id),
    };
    xml_response(status, document)
}

async fn handle_unknown_path() -> Response {
    let fault = Fault::new(Code::UnknownPath, "Actions are served only at /");
    let (status, document) = fault.render(&Uuid::new_v4().to_string());
    xml_response(status, document)
}

fn xml_response(status: StatusCode, document: String) -> Response {
    (status, [(CONTENT_TYPE, "text/xml;charset=UTF-8")], document).into_response()
}

/// Authenticates and runs an action. Returns its name and response body.
async fn execute(ec2: Ec2, parts: &Parts, body: &[u8]) -> Result<(String, Xml), Fault> {
    let call = Call::from_request(ec2, parts, body).await?;
    let permit = call.api().concurrency.admit(CallKind::Ec2, call.project());
    let _permit = permit.map_err(|status| Fault::new(Code::RequestLimitExceeded, status.message()))?;
    let action = call.action.clone();
    let response = dispatch(call)?.await?;
    audit::describe_response(&action, &response);
    Ok((action, response))
}

/// Selects the action's handler. Each is boxed, because a future is as large as its largest branch.
fn dispatch(call: Call) -> Result<BoxFuture<'static, Result<Xml, Fault>>, Fault> {
    Ok(match call.action.as_str() {
        "AttachVolume" => volumes::attach(call).boxed(),
        "CreateKeyPair" => key_pairs::create(call).boxed(),
        "CreateTags" => tags::create(call).boxed(),
        "CreateVolume" => volumes::create(call).boxed(),
        "DeleteKeyPair" => key_pairs::delete(call).boxed(),
        "DeleteTags" => tags::delete(call).boxed(),
        "DeleteVolume" => volumes::delete(call).boxed(),
        "DeregisterImage" => images::deregister(call).boxed(),
        "DescribeAvailabilityZones" => zones::zones(call).boxed(),
        "DescribeImages" => images::describe(call).boxed(),
        "DescribeInstanceAttribute" => attributes::describe(call).boxed(),
        "DescribeInstanceStatus" => instances::status(call).boxed(),
        "DescribeInstanceTypes" => types::describe(call).boxed(),
        "DescribeInstances" => instances::describe(call).boxed(),
        "DescribeKeyPairs" => key_pairs::describe(call).boxed(),
        "DescribeRegions" => zones::regions(call).boxed(),
        "DescribeSecurityGroups" => networks::security_groups(call).boxed(),
        "DescribeSubnets" => networks::subnets(call).boxed(),
        "DescribeTags" => tags::describe(call).boxed(),
        "DescribeVolumes" => volumes::describe(call).boxed(),
        "DescribeVolumesModifications" => volumes::modifications(call).boxed(),
        "DescribeVpcs" => networks::vpcs(call).boxed(),
        "DetachVolume" => volumes::detach(call).boxed(),
        "GetConsoleOutput" => console::output(call).boxed(),
        "ImportKeyPair" => key_pairs::import(call).boxed(),
        "ModifyInstanceAttribute" => attributes::modify(call).boxed(),
        "ModifyNetworkInterfaceAttribute" => attributes::modify_interface(call).boxed(),
        "ModifyVolume" => volumes::modify(call).boxed(),
        "RebootInstances" => instance_actions::reboot(call).boxed(),
        "RunInstances" => run::run(call).boxed(),
        "StartInstances" => instance_actions::start(call).boxed(),
        "StopInstances" => instance_actions::stop(call).boxed(),
        "TerminateInstances" => instance_actions::terminate(call).boxed(),
        action => {
            let message = format!("The action {action} is not valid for this web service");
            return Err(Fault::new(Code::InvalidAction, message));
        }
    })
}

#[cfg(test)]
pub(super) mod fake_storage;
