//! Checks that the audit log knows every field of every request that it records.

use photon_runtime::audit::unclassified_fields;

use crate::openapi::SERVICES;

#[test]
fn every_request_field_is_public_or_secret() {
    let services = SERVICES.into_iter().map(|(_, descriptors)| descriptors);
    let descriptors = services.chain([chainfire_proto::FILE_DESCRIPTOR_SET]);

    let fields: Vec<_> = descriptors.flat_map(|set| unclassified_fields(set).unwrap()).collect();

    assert!(fields.is_empty(), "classify these in photon-runtime/src/audit/classes.rs: {fields:#?}");
}
