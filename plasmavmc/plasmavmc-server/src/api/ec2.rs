//! EC2's Query API of 2016-11-15, so that boto3, awscli and what others have made with them run instances here.
//!
//! It is a translation: each action becomes calls of the gRPC API, in the name of whoever has signed it, and goes the same way. So no rule stands
//! twice. Who signs has an access key of LightningSTOR's ([`signing_keys`]): they are a member of its project, and may change something unless the
//! key may only read.
//!
//! # What is different
//! - Wherever an id is taken, so is a name.
//! - A project is one VPC. A subnet is a network. Instances are in its subnets of IPv4 and IPv6 at once.
//! - Each instance is described as a reservation of its own.
//! - What is asked for by a parameter that is not there, is refused.

mod attributes;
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

/// What signatures name the service.
const SERVICE: &str = "ec2";

/// What actions are answered from. Clones are of the same.
#[derive(Clone)]
pub(crate) struct Ec2(Arc<Inner>);

struct Inner {
    api: Api,
    signatories: SigningKeys,
    terminated: Terminated,
    /// What signatures have to be for.
    endpoint: Endpoint,
}

impl Ec2 {
    /// Starts to follow what becomes of instances.
    pub(crate) fn start(api: &Api, config: &Ec2Config, context: &Context) -> Result<Self, ConfigError> {
        let signatories = SigningKeys::new(config, context)?;
        let terminated = Terminated::default();
        let following = terminated.clone().follow(api.editor.store().clone());
        let stopping = context.tasks.shutdown();
        context.tasks.spawn("terminated instances", async move {
            // It ends with the process.
            let _stopped = stopping.run_until_cancelled(following).await;
        });
        let endpoint = Endpoint { region: config.region.clone(), service: SERVICE.to_owned() };
        Ok(Self(Arc::new(Inner { api: api.clone(), signatories, terminated, endpoint })))
    }

    /// All that is answered on the port.
    pub(crate) fn routes(self) -> Router {
        Router::new().route("/", any(answer)).fallback(nothing).with_state(self)
    }
}

async fn answer(State(ec2): State<Ec2>, parts: Parts, body: Result<Bytes, BytesRejection>) -> Response {
    let request = Uuid::new_v4().to_string();
    let answered = match body {
        Ok(body) => carry_out(ec2, &parts, &body).await,
        Err(error) => Err(Fault::new(Code::TooLarge, error.body_text())),
    };
    let (status, document) = match answered {
        Ok((action, answer)) => (StatusCode::OK, answer.answer(&action, &request)),
        Err(fault) => fault.answer(&request),
    };
    told(status, document)
}

async fn nothing() -> Response {
    let fault = Fault::new(Code::NotThere, "Actions are served only at /");
    let (status, document) = fault.answer(&Uuid::new_v4().to_string());
    told(status, document)
}

fn told(status: StatusCode, document: String) -> Response {
    (status, [(CONTENT_TYPE, "text/xml;charset=UTF-8")], document).into_response()
}

/// Carries out an action; returns its name and what is answered.
async fn carry_out(ec2: Ec2, parts: &Parts, body: &[u8]) -> Result<(String, Xml), Fault> {
    let call = Call::read(ec2, parts, body).await?;
    let permit = call.api().concurrency.admit(CallKind::Ec2, call.project());
    let _permit = permit.map_err(|status| Fault::new(Code::RequestLimitExceeded, status.message()))?;
    let action = call.action.clone();
    let answer = begin(call)?.await?;
    Ok((action, answer))
}

/// All actions. Each is boxed: a future is as large as its largest branch.
fn begin(call: Call) -> Result<BoxFuture<'static, Result<Xml, Fault>>, Fault> {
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
            let words = format!("The action {action} is not valid for this web service");
            return Err(Fault::new(Code::InvalidAction, words));
        }
    })
}

#[cfg(test)]
pub(super) mod storage;
