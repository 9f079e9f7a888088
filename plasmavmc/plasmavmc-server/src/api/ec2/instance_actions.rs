//! Actions on existing instances. All that a request names are found before the first one gets its order.

use photon_runtime::Action;
use plasmavmc_proto::v1::{
    DeleteInstanceRequest, Operation, RestartInstanceRequest, StartInstanceRequest, StopInstanceRequest,
    instances_server::Instances as _,
};

use super::{
    Call,
    fault::{Code, Fault},
    ids,
    instance_view::{Condition, InstanceView},
    lists::Selection,
    xml::Xml,
    zones::Zones,
};

/// What instances are to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Start,
    /// `None`: the guest may take as long as guests usually may.
    Stop(Option<u32>),
    Reboot,
    Terminate,
}

pub(super) async fn start(call: Call) -> Result<Xml, Fault> {
    give(call, Order::Start).await
}

pub(super) async fn stop(mut call: Call) -> Result<Xml, Fault> {
    let patience_s = call.form.flag("Force")?.then_some(0);
    give(call, Order::Stop(patience_s)).await
}

pub(super) async fn reboot(call: Call) -> Result<Xml, Fault> {
    give(call, Order::Reboot).await?;
    Ok(Xml::default().text("return", true))
}

pub(super) async fn terminate(call: Call) -> Result<Xml, Fault> {
    give(call, Order::Terminate).await
}

/// Gives an order to all instances that a request names; returns what they did, and what they do.
async fn give(mut call: Call, order: Order) -> Result<Xml, Fault> {
    let named = call.form.texts("InstanceId")?;
    if named.is_empty() {
        return Err(call.form.missing("InstanceId"));
    }
    call.begin(Action::Write)?;
    let wanted = Selection::these(named);
    let (found, _) = wanted.of(wanted.candidates::<InstanceView>(&call).await?)?;
    found.iter().try_for_each(|known| order.ensure_is_for(known))?;
    let zones = Zones::read(&call).await?;
    let mut changes = Vec::new();
    for known in found {
        let before = known.condition();
        let now = if known.is_terminated { before } else { change(&call, &known, order, &zones).await? };
        let change = Xml::default()
            .text("instanceId", ids::shown(ids::INSTANCE, &known.instance.id))
            .part("currentState", now.shown())
            .part("previousState", before.shown());
        changes.push(change);
    }
    Ok(Xml::default().list("instancesSet", changes))
}

impl Order {
    fn ensure_is_for(self, known: &InstanceView) -> Result<(), Fault> {
        let condition = known.condition();
        let is_possible = match self {
            // Again, that is no mistake.
            Self::Terminate => true,
            Self::Reboot => matches!(condition, Condition::RUNNING | Condition::PENDING),
            Self::Start | Self::Stop(_) => {
                !matches!(condition, Condition::SHUTTING_DOWN | Condition::TERMINATED)
            }
        };
        match is_possible {
            true => Ok(()),
            false => {
                let id = ids::shown(ids::INSTANCE, &known.instance.id);
                let words = format!("The instance {id} is {}, and cannot do this", condition.1);
                Err(Fault::new(Code::IncorrectInstanceState, words))
            }
        }
    }
}

/// Gives an order to one instance; returns what it does then.
async fn change(call: &Call, known: &InstanceView, order: Order, zones: &Zones) -> Result<Condition, Fault> {
    let (api, instance) = (call.api(), known.instance.id.clone());
    let begun = match order {
        Order::Start => {
            let request = StartInstanceRequest { instance, ..StartInstanceRequest::default() };
            api.start_instance(call.request(request)).await?
        }
        Order::Stop(patience_s) => {
            let request = StopInstanceRequest { instance, patience_s, ..StopInstanceRequest::default() };
            api.stop_instance(call.request(request)).await?
        }
        Order::Reboot => {
            let request = RestartInstanceRequest { instance, ..RestartInstanceRequest::default() };
            api.restart_instance(call.request(request)).await?
        }
        Order::Terminate => {
            let request = DeleteInstanceRequest { instance, ..DeleteInstanceRequest::default() };
            api.delete_instance(call.request(request)).await?
        }
    };
    let Operation { instance, .. } = begun.into_inner();
    Ok(InstanceView::new(instance.unwrap_or_default(), zones).condition())
}
