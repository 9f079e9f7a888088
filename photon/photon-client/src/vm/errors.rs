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

/// Each kind of resource of PlasmaVMC or, through it, PrismNET, with the command that lists it.
const LIST_HINTS: [(&str, &str); 12] = [
    ("project", "photon project list"),
    ("volume", "photon vm volume list"),
    ("snapshot", "photon vm snapshot list"),
    ("template", "photon vm template list"),
    ("image", "photon image list"),
    ("key_pair", "photon vm key list"),
    ("group", "photon vm group list"),
    ("node", "photon node list --service vm"),
    ("network", "photon net list"),
    ("port", "photon net port list"),
    ("security_group", "photon net group list"),
    ("instance", "photon vm list"),
];

#[cfg(test)]
mod tests {
    use photon_runtime::advice::{invalid_field, not_found};

    use super::*;

    #[test]
    fn not_found_suggests_list_command() {
        for (kind, list) in [
            ("instance", "photon vm list"),
            ("image", "photon image list"),
            ("network", "photon net list"),
            ("group", "photon vm group list"),
            ("security group", "photon net group list"),
        ] {
            let status = TRANSLATION.explain(not_found(kind, "there is none"));
            assert_eq!(status.message(), format!("there is none; see {list}"));
        }
    }

    #[test]
    fn validation_errors_name_cli_options() {
        let status = invalid_field("interfaces[0].address", "10.0.0.5 is taken");
        assert_eq!(TRANSLATION.explain(status).message(), "address=: 10.0.0.5 is taken");
        let status = invalid_field("memory_mib", "0 is not accepted; accepted: 64 to 1048576");
        assert!(TRANSLATION.explain(status).message().starts_with("--memory: 0 "));
    }
}
