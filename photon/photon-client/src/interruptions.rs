//! Lists what a command will interrupt, before it acts.

use futures::FutureExt as _;
use photon_records::declarations::{Checker, interruptions, v1::declarations_client::DeclarationsClient};
pub use photon_records::declarations::{
    interruptions::{Service, Step, UNKNOWN},
    v1::{Call, Interruption, Outage},
};
use tonic::Status;

use crate::{
    connect::{AuthChannel, RESPONSE_BYTES_MAX, failover},
    context::Context,
    reporter::Reporter,
};

/// Reports a list of interruptions, unless it is empty. `project` is the selected one, or empty.
pub fn report(found: &[Interruption], project: &str, reporter: &Reporter) {
    let home = if project.is_empty() { photon_projects::DEFAULT_PROJECT } else { project };
    let lines = interruptions::describe(found, home);
    if !lines.is_empty() {
        reporter.remark("This interrupts:");
        lines.iter().for_each(|line| reporter.remark(&format!("  {line}")));
    }
}

/// The connections for the questions of one command.
#[derive(Debug, Clone)]
pub struct Announcer {
    context: Context,
    /// The process that will get the real calls.
    own: Option<(Service, AuthChannel)>,
}

impl Announcer {
    /// For a command whose own service assesses nothing.
    pub fn new(context: &Context) -> Self {
        Self { context: context.clone(), own: None }
    }

    pub(crate) fn with_channel(context: &Context, service: Service, channel: &AuthChannel) -> Self {
        Self { context: context.clone(), own: Some((service, channel.clone())) }
    }

    /// Reports what the steps interrupt, if anything. `project` is the selected one, or empty.
    pub async fn announce(&self, steps: Vec<Step>, project: &str, reporter: &Reporter) {
        report(&self.find(steps).await, project, reporter);
    }

    /// Returns what the steps interrupt.
    pub async fn find(&self, steps: Vec<Step>) -> Vec<Interruption> {
        Box::pin(interruptions::find(&|service| self.connect(service).boxed(), steps)).await
    }

    async fn connect(&self, service: Service) -> Result<Option<Checker>, Status> {
        let endpoint = match service {
            Service::PlasmaVmc => &self.context.plasmavmc_endpoint,
            Service::PrismNet => &self.context.prismnet_endpoint,
            Service::FlashDns => &self.context.flashdns_endpoint,
            _ => &self.context.fiberlb_endpoint,
        };
        let channel = match (&self.own, endpoint) {
            (Some((own, channel)), _) if *own == service => channel.clone(),
            (_, Some(endpoint)) => failover::open_channel(&self.context, endpoint)
                .map_err(|error| Status::unavailable(error.to_string()))?,
            (_, None) => return Ok(None),
        };
        let client = DeclarationsClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        Checker::open(client).await.map(Some)
    }
}
