//! Records changes to buckets and their settings in the audit log. Objects are left to the access log.

use photon_projects::SYSTEM_PROJECT;
use photon_runtime::{
    MemberRole, Origin, Principal, Role,
    audit::{AuditLog, Call},
};
use s3s::{access::S3AccessContext, path::S3Path};

use super::Identity;
use crate::api::is_generated_key_id;

/// Operations that are addressed to a bucket, but change objects.
const OBJECT_OPERATIONS: [&str; 3] = ["DeleteObjects", "PostObject", "PutObject"];

/// Starts the entry of a routed request, if it changes a bucket.
pub(super) fn begin(log: &AuditLog, request: &mut S3AccessContext<'_>, identity: &Identity) -> Option<Call> {
    let S3Path::Bucket { bucket } = request.s3_path() else { return None };
    let operation = request.s3_op().name().to_owned();
    let is_service =
        identity.signature().is_some_and(|key| !key.is_operator && key.owner.project == SYSTEM_PROJECT);
    if request.method().is_safe() || OBJECT_OPERATIONS.contains(&operation.as_str()) || is_service {
        return None;
    }
    let bucket = bucket.to_string();
    let call =
        log.begin("s3", &operation, request.extensions_mut().get::<Origin>().map(|origin| origin.address));
    call.add_resource("bucket", &bucket);
    if let Some(signature) = identity.signature() {
        // An imported ID could be a user's name.
        let id = &signature.access_key;
        let name = if is_generated_key_id(id) { id.clone() } else { format!("key {id}") };
        let project = signature.owner.project.clone();
        call.set_project(&project);
        let principal = match signature.is_operator {
            true => Principal::Operator { name, role: Role::Admin },
            false => Principal::Member { name, project, role: MemberRole::Editor },
        };
        call.set_caller(&principal, None);
    }
    call.announce();
    Some(call)
}
