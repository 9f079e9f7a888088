//! Corrects the defaults in the help of commands that share the options of `photon vm launch`.

use clap::Arg;

const SIZE: [&str; 3] = ["cpus", "memory", "disk"];
const HARDWARE: [&str; 5] = ["firmware", "boot", "disk_bus", "nic", "cpu_model"];

pub(super) fn of_clone(option: Arg) -> Arg {
    match option.get_id().as_str() {
        "name" => {
            option.help("Required. The clone's name, also used in its networks: letters, digits and hyphens")
        }
        "networks" | "pool" | "shutdown_timeout" => with_default(option, "the source's"),
        id if SIZE.contains(&id) || HARDWARE.contains(&id) => with_default(option, "the source's"),
        _ => option,
    }
}

pub(super) fn of_import(option: Arg) -> Arg {
    match option.get_id().as_str() {
        "name" | "firmware" => with_default(option, "as in the file"),
        "disk_bus" | "nic" => with_default(option, "the closest to the file's"),
        "shutdown_timeout" => with_default(option, "as in the file, or 60s"),
        "keys" => with_default(option, "none"),
        id if SIZE.contains(&id) => with_default(option, "as in the file"),
        _ => option,
    }
}

pub(super) fn of_restore(option: Arg) -> Arg {
    match option.get_id().as_str() {
        "name" => with_default(option, "as in the backup if the original is gone, or else a generated name"),
        "shutdown_timeout" => with_default(option, "as in the backup"),
        "networks" => with_default(option, "as in the backup, if they still exist"),
        id if SIZE.contains(&id) || HARDWARE.contains(&id) => with_default(option, "as in the backup"),
        _ => option,
    }
}

pub(super) fn of_update(option: Arg) -> Arg {
    let id = option.get_id().as_str();
    if id == "shutdown_timeout" || HARDWARE.contains(&id) {
        with_default(option, "unchanged")
    } else {
        option
    }
}

/// Replaces the end of the option's help, from its default on.
fn with_default(option: Arg, default: &str) -> Arg {
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    let description = help.split_once(". Default: ").map_or(help.as_str(), |(description, _)| description);
    option.help(format!("{description}. Default: {default}"))
}

#[cfg(test)]
mod tests {
    use crate::convention;

    fn help(path: &[&str], option: &str) -> String {
        let photon = convention::command();
        let vm = photon.find_subcommand("vm").unwrap();
        let command = path.iter().fold(vm, |parent, name| parent.find_subcommand(name).unwrap());
        let option = command.get_arguments().find(|argument| argument.get_id() == option).unwrap();
        option.get_help().unwrap().to_string()
    }

    #[test]
    fn each_command_names_its_own_defaults() {
        assert_eq!(help(&["launch"], "cpus"), "Number of vCPUs. Default: 1");
        assert_eq!(help(&["clone"], "cpus"), "Number of vCPUs. Default: the source's");
        assert_eq!(help(&["import"], "cpus"), "Number of vCPUs. Default: as in the file");
        assert_eq!(help(&["backup", "restore"], "cpus"), "Number of vCPUs. Default: as in the backup");
        assert_eq!(help(&["update"], "nic"), "NIC model. Default: unchanged");
    }
}
