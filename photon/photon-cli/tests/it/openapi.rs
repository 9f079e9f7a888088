//! The OpenAPI documents in `docs/openapi` are those that the servers have: what a change of the protobuf files means for
//! programs is seen in them.

use std::{env, fs, path::Path};

use photon_runtime::openapi;

/// Tests run in the folder of their package.
const FOLDER: &str = "../../docs/openapi";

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
/// What only processes ask each other.
const INTERNAL: [&str; 4] = [
    "photon.join.v1.Joining",
    "photon.lightningstor.v1.Peers",
    "photon.plasmavmc.v1.Copies",
    "photon.plasmavmc.v1.Guests",
];

#[test]
fn documents_say_what_the_protobuf_files_say() {
    for (service, descriptors) in SERVICES {
        let document = openapi(descriptors, |name| !INTERNAL.contains(&name)).unwrap();
        let file = Path::new(FOLDER).join(service).with_extension("json");
        if env::var_os("UPDATE_EXPECT").is_some() {
            fs::write(&file, &document).unwrap();
        }
        let kept = fs::read_to_string(&file).unwrap_or_default();
        let other = kept.lines().zip(document.lines()).zip(1..).find(|((kept, new), _)| kept != new);
        assert!(
            kept == document,
            "{} is old: {other:?}. UPDATE_EXPECT=1 cargo test -p {} openapi writes it anew",
            file.display(),
            env!("CARGO_PKG_NAME")
        );
    }
}
