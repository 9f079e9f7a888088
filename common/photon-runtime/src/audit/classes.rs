//! Classifies the fields of requests as public or secret.
//!
//! Numbers, flags and enums are public, and bytes are secret. A text or a map must be listed here, by its name
//! or as `Message.name`, which takes precedence. An unlisted one is treated as secret, and fails the test that
//! calls [`unclassified_fields`].

use std::{
    collections::{BTreeSet, HashMap},
    sync::LazyLock,
};

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind};

use super::policy::Policy;
use crate::BoxError;

const PUBLIC: &str = "\
    access_key acls add_blocked_prefixes added_addresses address address_group address_pool addresses \
    algorithm alias at auth_pool backup backup_target bucket cdrom certificate certificates cidr cidrs \
    client client_ca client_crl client_id cluster_id comment contact cookie_name cpu_features cpu_model \
    credential_id credentials default_certificate default_pool description destination device device_id \
    device_owner dns_alias dns_domain dns_name dns_names domain domain_name driver_cdrom duplicate email \
    events exclude expected_codes external_address external_network first first_address fixed_address \
    floating_ip format from gateway group group_id groups_claim host hosts http_method id ids image \
    instance instance_id interface interfaces key_pair key_pairs kind last last_address limits listener \
    load_balancer load_balancer_id mac_address machine machines mailbox member methods migration_id \
    missing monitor_address name name_claim name_servers names namespace network new_name next_hop node \
    only owner path paths physical_network policy pool pool_id pool_name port port_id prefix present \
    primary project project_id protocols redirect_pool region remote_address_group remote_group \
    remote_ip_prefix remove_blocked_prefixes removed_addresses repository_id resource resource_kind role \
    rounds router rule run_id saved_name schedule scheme scopes secret_kind security_group security_groups \
    service sha256 snapshot snapshot_id strip_path_prefix subject subnet subnet_ids subnets suffix sync_id \
    sync_ids tags target template texts time_zone tls_ca tls_certificate tls_ciphers tls_crl \
    tls_server_name to type types user user_header user_id version versions vip_address vip_subnet volume \
    volume_id volume_type volumes webhook zone AddSecondaryRequest.key DataReservation.key \
    PolicyRule.key RecordSetChange.data SavedVersion.key BucketRequest.method BucketRequest.subresource \
    ChangeOwnedNamesRequest.removed_names PoolSpec.remove_bucket NamespaceChange.file \
    SetMemberDrainRequest.drained_by DeclarationChange.expected_file Declaration.file";

/// Besides credentials: command input, URLs, header values, file contents, error messages and login names.
const SECRET: &str = "\
    auth_path ca ca_pem checksums_url client_secret client_token code current_password damage directory \
    endpoint endpoints error gaps hashedPassword hazard htpasswd idempotency_id issuer kernel_arguments \
    location mirror new_password page_token passphrase password peerURLs prune_error public_key ready_text \
    redirect_prefix redirect_url roots secret secret_key signing_secret state text ticket token url \
    url_path value words zone_file AddChannelRequest.user LogInRequest.user BucketRequest.headers \
    Declaration.notes";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Public,
    Secret,
}

/// A message field is public, because its own fields are classified. A map's entries follow the map.
pub(super) fn classify(field: &FieldDescriptor) -> Option<Class> {
    let parent = field.parent_message();
    let is_text = field.kind() == Kind::String && !parent.is_map_entry();
    if field.kind() == Kind::Bytes {
        Some(Class::Secret)
    } else if is_text || field.is_map() {
        look_up(&format!("{}.{}", parent.name(), field.name())).or_else(|| look_up(field.name()))
    } else {
        Some(Class::Public)
    }
}

fn look_up(name: &str) -> Option<Class> {
    static CLASSES: LazyLock<HashMap<&str, Class>> = LazyLock::new(|| {
        let public = PUBLIC.split(' ').map(|name| (name, Class::Public));
        let secret = SECRET.split(' ').map(|name| (name, Class::Secret));
        public.chain(secret).collect()
    });
    CLASSES.get(name).copied()
}

/// Returns the fields of audited requests that are neither public nor secret.
///
/// # Errors
/// If `descriptors` is not an encoded `FileDescriptorSet`.
pub fn unclassified_fields(descriptors: &[u8]) -> Result<BTreeSet<String>, BoxError> {
    let pool = DescriptorPool::decode(descriptors)?;
    let mut pending = Vec::new();
    for service in pool.services() {
        for method in service.methods() {
            if Policy::for_rpc(service.full_name(), method.name()) != Policy::Never {
                pending.push(method.input());
            }
        }
    }
    let mut visited = BTreeSet::new();
    let mut unclassified = BTreeSet::new();
    while let Some(message) = pending.pop() {
        if !visited.insert(message.full_name().to_owned()) {
            continue;
        }
        for field in message.fields() {
            pending.extend(field.kind().as_message().cloned());
            if classify(&field).is_none() {
                unclassified.insert(field.full_name().to_owned());
            }
        }
    }
    Ok(unclassified)
}
