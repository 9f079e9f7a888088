//! Names the action and resources of an EC2 request in its audit entry.

use photon_runtime::audit::{self, Call};

use super::{form::Form, xml::Xml};

/// The parameters that are recorded, without their list index.
const RESOURCE_PARAMETERS: [&str; 8] = [
    "DryRun",
    "ImageId",
    "InstanceId",
    "KeyName",
    "KeyPairId",
    "NetworkInterfaceId",
    "ResourceId",
    "VolumeId",
];

/// Describes a request, given its parameters if they are well formed. Any HTTP method may carry a change.
pub(super) fn describe_request(form: Option<&Form>) -> Call {
    let call = audit::current();
    call.set_api("ec2");
    let pairs = || form.into_iter().flat_map(Form::pairs);
    if let Some((_, action)) = pairs().find(|(name, _)| *name == "Action") {
        call.set_action(action);
        call.set_is_change(!action.starts_with("Describe") && !action.starts_with("Get"));
    }
    for (name, value) in pairs() {
        let name = name.split('.').next().unwrap_or_default();
        if RESOURCE_PARAMETERS.contains(&name) {
            call.add_resource(name, value);
        }
    }
    call
}

/// Adds the IDs of new resources.
pub(super) fn describe_response(action: &str, response: &Xml) {
    let (parameter, element) = match action {
        "CreateVolume" => ("VolumeId", "volumeId"),
        "RunInstances" => ("InstanceId", "instanceId"),
        _ => return,
    };
    let call = audit::current();
    response.texts(element).into_iter().for_each(|id| call.add_resource(parameter, id));
}
