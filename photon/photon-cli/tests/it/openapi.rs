//! Checks that `docs/openapi` matches the documents that the servers generate, so that the effect of a
//! protobuf change on API clients shows up in the diff.

use std::{env, fs, path::Path};

use photon_runtime::openapi;

/// Relative to the package directory, where tests run.
const OPENAPI_DIR: &str = "../../docs/openapi";

/// Each service with its descriptors.
const SERVICES: [(&str, &[u8]); 8] = [
    ("photon", photon_join::FILE_DESCRIPTOR_SET),
    ("chainfire", chainfire_proto::OWN_FILE_DESCRIPTOR_SET),
    ("fiberlb", fiberlb_proto::FILE_DESCRIPTOR_SET),
    ("flaredb", flaredb_proto::FILE_DESCRIPTOR_SET),
    ("flashdns", flashdns_proto::FILE_DESCRIPTOR_SET),
    ("lightningstor", lightningstor_proto::FILE_DESCRIPTOR_SET),
    ("plasmavmc", plasmavmc_proto::FILE_DESCRIPTOR_SET),
    ("prismnet", prismnet_proto::FILE_DESCRIPTOR_SET),
];
/// Server-to-server gRPC services, which the documents omit.
const INTERNAL_SERVICES: [&str; 6] = [
    "photon.join.v1.Joining",
    "photon.lightningstor.v1.Peers",
    "photon.plasmavmc.v1.Copies",
    "photon.plasmavmc.v1.DiskArchives",
    "photon.plasmavmc.v1.Replicas",
    "photon.plasmavmc.v1.Guests",
];

#[test]
fn documents_match_protobuf_files() {
    for (service, descriptors) in SERVICES {
        let document = openapi(descriptors, |name| !INTERNAL_SERVICES.contains(&name)).unwrap();
        let file = Path::new(OPENAPI_DIR).join(service).with_extension("json");
        if env::var_os("UPDATE_EXPECT").is_some() {
            fs::write(&file, &document).unwrap();
        }
        let stored = fs::read_to_string(&file).unwrap_or_default();
        let first_difference =
            stored.lines().zip(document.lines()).zip(1..).find(|((stored, new), _)| stored != new);
        assert!(
            stored == document,
            "{} is outdated: {first_difference:?}. Regenerate it: UPDATE_EXPECT=1 cargo test -p {} openapi",
            file.display(),
            env!("CARGO_PKG_NAME")
        );
    }
}
