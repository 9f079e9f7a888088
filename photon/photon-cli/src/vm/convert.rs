//! Converts arguments to PlasmaVMC's API types.

use tonic::Request;

use crate::{
    connect::PlasmaVmc,
    service::{Service, Translation},
};

pub(crate) const WORDS: Translation =
    Translation { verb: "vm", fields: &FIELDS, measures: &[], lists: &LISTS };

/// The API's fields, and what is typed for them.
const FIELDS: [(&str, &str); 30] = [
    ("expected_version", "--if-version"),
    ("cpus", "--cpus"),
    ("memory_mib", "--memory"),
    ("disk_bytes", "--disk"),
    ("size_bytes", "--size"),
    ("volumes", "--volume"),
    // Of a network interface.
    ("interfaces", "--network"),
    ("network", "--network"),
    ("port", "--port"),
    ("address", "address="),
    ("security_groups", "group="),
    ("has_no_interface", "--no-network"),
    ("key_pairs", "--key"),
    ("user_data", "--user-data"),
    ("machine", "--machine"),
    ("zone", "--zone"),
    ("group", "--group"),
    ("tags", "--tag"),
    ("recovers", "--recovers"),
    ("patience_s", "--patience"),
    ("timeout_s", "--patience"),
    ("words", "the program"),
    ("input", "--stdin"),
    ("public_key", "the key"),
    ("ready_text", "--ready"),
    // Of an image.
    ("format", "--format"),
    ("sha256", "--sha256"),
    ("is_public", "--public"),
    ("memory_mib_min", "--memory"),
    ("kernel_arguments", "--kernel-arguments"),
];

/// How PlasmaVMC, or PrismNET behind it, begins to say that something is not there, and the command that shows what is.
const LISTS: [(&str, &str); 12] = [
    ("there is no project", "photon project list"),
    ("there is no volume", "photon vm volume list"),
    ("there is no snapshot", "photon vm snapshot list"),
    ("there is no template", "photon vm template list"),
    ("there is no image", "photon image list"),
    ("there is no key pair", "photon vm key list"),
    ("there is no group", "photon vm group list"),
    ("there is no node", "photon vm machine list"),
    ("there is no network", "photon net list"),
    ("there is no port", "photon net port list"),
    ("there is no security group", "photon net group list"),
    // An instance, or something that only newer versions have.
    ("", "photon vm list"),
];

impl Service for PlasmaVmc {
    const WORDS: Translation = WORDS;

    fn request<T>(&self, message: T) -> Request<T> {
        // That of the client itself.
        Self::request(self, message)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn whatever_is_not_there_comes_with_the_list_of_what_is() {
        let told = |message: &str| WORDS.explain(Status::not_found(message)).message().to_owned();
        for (missing, list) in [
            ("there is no instance \"wbe\" in the project", "photon vm list"),
            ("there is no image \"debain\" in the project", "photon image list"),
            ("there is no network \"shpo\" in the project", "photon net list"),
            ("there is no group \"web\" in the project", "photon vm group list"),
            ("there is no security group \"web\" in the project", "photon net group list"),
        ] {
            assert_eq!(told(missing), format!("{missing}; see {list}"));
        }
    }

    #[test]
    fn refusals_name_what_was_typed() {
        let refused = Status::invalid_argument("interfaces[0].address: 10.0.0.5 is taken");
        assert_eq!(WORDS.explain(refused).message(), "address=: 10.0.0.5 is taken");
        let refused = Status::invalid_argument("memory_mib: 0 is not accepted; accepted: 64 to 1048576");
        assert!(WORDS.explain(refused).message().starts_with("--memory: 0 "));
    }
}
