//! Maps PlasmaVMC's API errors to command-line terms.

use crate::translation::Translation;

/// The terms of `photon vm`.
pub const TRANSLATION: Translation =
    Translation { subcommand: "vm", fields: &FIELDS, referenced_fields: &[], list_hints: &LIST_HINTS };

/// Each API field with the option or argument that sets it.
const FIELDS: [(&str, &str); 36] = [
    ("expected_version", "--if-version"),
    ("cpus", "--cpus"),
    ("memory_mib", "--memory"),
    ("disk_bytes", "--disk"),
    ("size_bytes", "--size"),
    ("volumes", "--volume"),
    ("disk_iops", "--disk-iops"),
    ("disk_mibps", "--disk-mibps"),
    ("cdrom", "--cdrom"),
    ("driver_cdrom", "--driver-cdrom"),
    // Network interface fields.
    ("interfaces", "--network"),
    ("network", "--network"),
    ("port", "--port"),
    ("address", "address="),
    ("mac_address", "mac="),
    ("security_groups", "group="),
    ("has_no_interface", "--no-network"),
    ("key_pairs", "--key"),
    ("user_data", "--user-data"),
    ("machine", "--node"),
    ("zone", "--zone"),
    ("pool", "--pool"),
    ("group", "--group"),
    ("tags", "--tag"),
    ("recovers", "--recovers"),
    ("patience_s", "--timeout"),
    ("timeout_s", "--timeout"),
    ("words", "the program"),
    ("input", "--stdin"),
    ("public_key", "the key"),
    ("ready_text", "--ready"),
    // Image fields.
    ("format", "--format"),
    ("sha256", "--sha256"),
    ("is_public", "--public"),
    ("memory_mib_min", "--memory"),
    ("kernel_arguments", "--kernel-arguments"),
];

/// The prefix of each not-found message from PlasmaVMC or, through it, PrismNET, with the command that lists
/// those resources.
const LIST_HINTS: [(&str, &str); 12] = [
    ("there is no project", "photon project list"),
    ("there is no volume", "photon vm volume list"),
    ("there is no snapshot", "photon vm snapshot list"),
    ("there is no template", "photon vm template list"),
    ("there is no image", "photon image list"),
    ("there is no key pair", "photon vm key list"),
    ("there is no group", "photon vm group list"),
    ("there is no node", "photon node list --service vm"),
    ("there is no network", "photon net list"),
    ("there is no port", "photon net port list"),
    ("there is no security group", "photon net group list"),
    // Fallback for instances and for resource types added by newer servers.
    ("", "photon vm list"),
];

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn not_found_suggests_list_command() {
        let translate = |message: &str| TRANSLATION.explain(Status::not_found(message)).message().to_owned();
        for (message, list) in [
            ("there is no instance \"wbe\" in the project", "photon vm list"),
            ("there is no image \"debain\" in the project", "photon image list"),
            ("there is no network \"shpo\" in the project", "photon net list"),
            ("there is no group \"web\" in the project", "photon vm group list"),
            ("there is no security group \"web\" in the project", "photon net group list"),
        ] {
            assert_eq!(translate(message), format!("{message}; see {list}"));
        }
    }

    #[test]
    fn validation_errors_name_cli_options() {
        let status = Status::invalid_argument("interfaces[0].address: 10.0.0.5 is taken");
        assert_eq!(TRANSLATION.explain(status).message(), "address=: 10.0.0.5 is taken");
        let status = Status::invalid_argument("memory_mib: 0 is not accepted; accepted: 64 to 1048576");
        assert!(TRANSLATION.explain(status).message().starts_with("--memory: 0 "));
    }
}
