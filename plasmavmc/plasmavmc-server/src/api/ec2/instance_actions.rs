//! Lifecycle actions on existing instances. All instances in a request are resolved before any is changed.

use photon_runtime::Action;
use plasmavmc_proto::v1::{
    DeleteInstanceRequest, Operation, RestartInstanceRequest, StartInstanceRequest, StopInstanceRequest,
    instances_server::Instances as _,
};

use super::{
    Call,
    fault::{Code, Fault},
    ids,
    instance_view::{Ec2State, InstanceView},
    lists::Selection,
    xml::Xml,
    zones::Zones,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InstanceAction {
    Start,
    /// The shutdown timeout in seconds, or `None` for the default.
    Stop(Option<u32>),
    Reboot,
    Terminate,
}

pub(super) async fn start(call: Call) -> Result<Xml, Fault> {
    apply_to_all(call, InstanceAction::Start).await
}

pub(super) async fn stop(mut call: Call) -> Result<Xml, Fault> {
    let timeout_s = call.form.flag("Force")?.then_some(0);
    apply_to_all(call, InstanceAction::Stop(timeout_s)).await
}

pub(super) async fn reboot(call: Call) -> Result<Xml, Fault> {
    apply_to_all(call, InstanceAction::Reboot).await?;
    Ok(Xml::default().text("return", true))
}

pub(super) async fn terminate(call: Call) -> Result<Xml, Fault> {
    apply_to_all(call, InstanceAction::Terminate).await
}

/// Applies an action to all instances in the request, and returns their previous and current states.
async fn apply_to_all(mut call: Call, action: InstanceAction) -> Result<Xml, Fault> {
    let instance_ids = call.form.string_list("InstanceId")?;
    if instance_ids.is_empty() {
        return Err(call.form.missing("InstanceId"));
    }
    call.validate_and_authorize(Action::Write)?;
    let selection = Selection::from_ids(instance_ids);
    let candidates = selection.candidates::<InstanceView>(&call).await?;
    let (views, _) = selection.select(candidates)?;
    views.iter().try_for_each(|view| action.check_state(view))?;
    let zones = Zones::load(&call).await?;
    let mut changes = Vec::new();
    for view in views {
        let previous = view.ec2_state();
        let current = if view.is_terminated { previous } else { apply(&call, &view, action, &zones).await? };
        let change = Xml::default()
            .text("instanceId", ids::to_ec2(ids::INSTANCE, &view.instance.id))
            .element("currentState", current.to_xml())
            .element("previousState", previous.to_xml());
        changes.push(change);
    }
    Ok(Xml::default().list("instancesSet", changes))
}

impl InstanceAction {
    fn check_state(self, view: &InstanceView) -> Result<(), Fault> {
        let state = view.ec2_state();
        let is_allowed = match self {
            // Termination is idempotent.
            Self::Terminate => true,
            Self::Reboot => matches!(state, Ec2State::RUNNING | Ec2State::PENDING),
            Self::Start | Self::Stop(_) => !matches!(state, Ec2State::SHUTTING_DOWN | Ec2State::TERMINATED),
        };
        match is_allowed {
            true => Ok(()),
            false => {
                let id = ids::to_ec2(ids::INSTANCE, &view.instance.id);
                let message = format!("The instance {id} is {}, and cannot do this", state.1);
                Err(Fault::new(Code::IncorrectInstanceState, message))
            }
        }
    }
}

/// Applies an action to one instance and returns its new state.
async fn apply(
    call: &Call,
    view: &InstanceView,
    action: InstanceAction,
    zones: &Zones,
) -> Result<Ec2State, Fault> {
    let api = call.api();
    let instance = view.instance.id.clone();
    let response = match action {
        InstanceAction::Start => {
            let request = StartInstanceRequest { instance, ..StartInstanceRequest::default() };
            api.start_instance(call.request(request)).await?
        }
        InstanceAction::Stop(timeout_s) => {
            let request =
                StopInstanceRequest { instance, patience_s: timeout_s, ..StopInstanceRequest::default() };
            api.stop_instance(call.request(request)).await?
        }
        InstanceAction::Reboot => {
            let request = RestartInstanceRequest { instance, ..RestartInstanceRequest::default() };
            api.restart_instance(call.request(request)).await?
        }
        InstanceAction::Terminate => {
            let request = DeleteInstanceRequest { instance, ..DeleteInstanceRequest::default() };
            api.delete_instance(call.request(request)).await?
        }
    };
    let Operation { instance, .. } = response.into_inner();
    Ok(InstanceView::new(instance.unwrap_or_default(), zones).ec2_state())
}
