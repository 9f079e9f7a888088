//! Table and JSON output for instances. The JSON uses the API's field names.

use std::collections::BTreeMap;

use photon_runtime::output::Row;
use plasmavmc_proto::v1::{AttachedVolume, Instance, NetworkInterface};
use serde::Serialize;

use crate::{
    convention::json,
    dns::display::format_utc,
    selection::{hint, list::ProjectRow},
    service::{name_or_id, names::Names},
    vm::{
        backup::ScheduleRow,
        details::{Detail, detail_lines, tags},
        errors,
        hardware::HardwareRow,
        parse::{MIB, format_size},
    },
};

const DEFAULT_SHUTDOWN_TIMEOUT_S: u32 = 60;

#[derive(Debug, Serialize)]
struct AttachedVolumeRow {
    volume_id: String,
    ends_with_instance: bool,
    size_bytes: u64,
}

#[derive(Debug, Serialize)]
struct InterfaceRow {
    port_id: String,
    network_id: String,
    mac_address: String,
    addresses: Vec<String>,
    ends_with_instance: bool,
}

/// Output row for an instance.
#[derive(Debug, Serialize)]
pub(in crate::vm) struct InstanceRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    cpus: u32,
    memory_mib: u32,
    image_id: String,
    /// The image's name, for table output.
    #[serde(skip)]
    image: String,
    volumes: Vec<AttachedVolumeRow>,
    interfaces: Vec<InterfaceRow>,
    power: &'static str,
    state: &'static str,
    reason: String,
    state_since_unix_ms: i64,
    #[serde(flatten, serialize_with = "json::node")]
    machine: String,
    group_id: String,
    tags: BTreeMap<String, String>,
    generation: u64,
    realized_generation: u64,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
    host_name: String,
    recovers: bool,
    destination: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hardware: Option<HardwareRow>,
    #[serde(skip_serializing_if = "String::is_empty")]
    cdrom_image_id: String,
    #[serde(skip)]
    cdrom: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    driver_cdrom_image_id: String,
    #[serde(skip)]
    driver_cdrom: String,
    disk_iops: u32,
    disk_mibps: u32,
    shutdown_timeout_s: u32,
    start_order: u32,
    start_delay_s: u32,
    deletion_protection: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    broken_references: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_schedule: Option<ScheduleRow>,
}

impl From<AttachedVolume> for AttachedVolumeRow {
    fn from(AttachedVolume { volume_id, ends_with_instance, size_bytes, .. }: AttachedVolume) -> Self {
        Self { volume_id, ends_with_instance, size_bytes }
    }
}

impl From<NetworkInterface> for InterfaceRow {
    fn from(interface: NetworkInterface) -> Self {
        let NetworkInterface { port_id, network_id, mac_address, addresses, ends_with_instance } = interface;
        Self { port_id, network_id, mac_address, addresses, ends_with_instance }
    }
}

impl InstanceRow {
    /// `images` maps image IDs to names.
    pub(in crate::vm) fn new(instance: Instance, images: &Names) -> Self {
        Self {
            power: instance.power().as_str_name().trim_start_matches("POWER_"),
            state: instance.state().as_str_name().trim_start_matches("STATE_"),
            image: images.name_or_id(&instance.image_id),
            id: instance.id,
            project_id: instance.project_id,
            name: instance.name,
            description: instance.description,
            cpus: instance.cpus,
            memory_mib: instance.memory_mib,
            image_id: instance.image_id,
            volumes: instance.volumes.into_iter().map(AttachedVolumeRow::from).collect(),
            interfaces: instance.interfaces.into_iter().map(InterfaceRow::from).collect(),
            reason: instance.reason,
            state_since_unix_ms: instance.state_since_unix_ms,
            machine: instance.machine,
            group_id: instance.group_id,
            tags: instance.tags.into_iter().collect(),
            generation: instance.generation,
            realized_generation: instance.realized_generation,
            version: instance.version,
            created_unix_ms: instance.created_unix_ms,
            updated_unix_ms: instance.updated_unix_ms,
            updated_by: instance.updated_by,
            host_name: instance.host_name,
            recovers: instance.recovers,
            destination: instance.destination,
            hardware: instance.hardware.map(HardwareRow::from),
            cdrom: images.name_or_id(&instance.cdrom_image_id),
            cdrom_image_id: instance.cdrom_image_id,
            driver_cdrom: images.name_or_id(&instance.driver_cdrom_image_id),
            driver_cdrom_image_id: instance.driver_cdrom_image_id,
            disk_iops: instance.disk_iops,
            disk_mibps: instance.disk_mibps,
            shutdown_timeout_s: instance.shutdown_timeout_s,
            start_order: instance.start_order,
            start_delay_s: instance.start_delay_s,
            deletion_protection: instance.deletion_protection,
            broken_references: instance.broken_references,
            backup_schedule: instance.backup_schedule.map(ScheduleRow::from),
        }
    }

    fn display_name(&self) -> String {
        name_or_id(&self.name, &self.id)
    }

    fn state(&self) -> String {
        self.state.to_ascii_lowercase()
    }

    fn io_limits(&self) -> String {
        let iops = (self.disk_iops > 0).then(|| format!("{} IOPS", self.disk_iops));
        let bandwidth = (self.disk_mibps > 0).then(|| format!("{} MiB/s", self.disk_mibps));
        iops.into_iter().chain(bandwidth).collect::<Vec<_>>().join(", ")
    }

    /// Lists the settings for start, shutdown and deletion that differ from the defaults.
    fn lifecycle(&self) -> String {
        let settings = [
            (self.start_order > 0).then(|| format!("start order {}", self.start_order)),
            (self.start_delay_s > 0).then(|| format!("start delay {} s", self.start_delay_s)),
            // An older server reports no timeout.
            (![0, DEFAULT_SHUTDOWN_TIMEOUT_S].contains(&self.shutdown_timeout_s))
                .then(|| format!("shutdown timeout {} s", self.shutdown_timeout_s)),
            self.deletion_protection.then(|| "deletion protection".to_owned()),
        ];
        settings.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    fn memory(&self) -> String {
        format_size(u64::from(self.memory_mib) * MIB)
    }

    /// Returns the lines of the detail view. `volumes` and `groups` map IDs to names, and `project` is the
    /// `--project` value for suggested commands.
    pub(in crate::vm) fn details(&self, volumes: &Names, groups: &Names, project: &str) -> Vec<Detail> {
        let state = match self.state_since_unix_ms {
            0 => self.state(),
            since => format!("{} since {} (UTC)", self.state(), format_utc(since)),
        };
        let hint = match self.state {
            "OFF" => errors::TRANSLATION.command(project, &["start", &self.display_name()]),
            "FAILED" => errors::TRANSLATION.command(project, &["logs", &self.display_name()]),
            "UNKNOWN" => "photon node list --service vm".to_owned(),
            _ => String::new(),
        };
        let leading = [
            ("state", state),
            ("why", hint::qualify_with(&self.reason, project)),
            ("next", hint),
            ("broken", self.broken_references.join("; ")),
            ("node", self.machine.clone()),
            ("moving to", self.destination.clone()),
            ("processors", self.cpus.to_string()),
            ("memory", self.memory()),
            ("image", self.image.clone()),
            ("hardware", self.hardware.as_ref().map(HardwareRow::summary).unwrap_or_default()),
            ("cd", self.cdrom.clone()),
            ("driver cd", self.driver_cdrom.clone()),
            ("disk limits", self.io_limits()),
            ("lifecycle", self.lifecycle()),
            ("backups", self.backup_schedule.as_ref().map(ScheduleRow::summary).unwrap_or_default()),
        ];
        let disks = self.volumes.iter().map(|volume| ("disk", volume.summary(volumes)));
        let interfaces = self.interfaces.iter().map(|interface| ("network", interface.summary()));
        let trailing = [
            ("group", groups.name_or_id(&self.group_id)),
            ("tags", tags(&self.tags)),
            ("description", self.description.clone()),
            ("id", self.id.clone()),
        ];
        detail_lines(leading.into_iter().chain(disks).chain(interfaces).chain(trailing))
    }
}

impl AttachedVolumeRow {
    fn summary(&self, volumes: &Names) -> String {
        let suffix = if self.ends_with_instance { ", deleted with the instance" } else { "" };
        format!("{}, {}{suffix}", volumes.name_or_id(&self.volume_id), format_size(self.size_bytes))
    }
}

impl InterfaceRow {
    fn summary(&self) -> String {
        let addresses = self.addresses.join(", ");
        format!("{addresses} ({}), port {}", self.mac_address, self.port_id)
    }
}

impl ProjectRow for InstanceRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for InstanceRow {
    const COLUMNS: &'static [&'static str] =
        &["INSTANCE", "STATE", "ADDRESSES", "CPUS", "MEMORY", "IMAGE", "NODE", "WHY"];

    fn cells(&self) -> Vec<String> {
        let addresses = self.interfaces.iter().flat_map(|interface| &interface.addresses);
        vec![
            self.display_name(),
            self.state(),
            addresses.map(String::as_str).collect::<Vec<_>>().join(", "),
            self.cpus.to_string(),
            self.memory(),
            self.image.clone(),
            self.machine.clone(),
            self.reason.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::{Power, State};

    use super::*;

    fn names(id: &str, name: &str) -> Names {
        [(id.to_owned(), name.to_owned())].into_iter().collect()
    }

    fn instance(state: State, reason: &str) -> InstanceRow {
        let interface = NetworkInterface {
            port_id: "p".to_owned(),
            mac_address: "02:00:00:00:01:0a".to_owned(),
            addresses: vec!["10.0.0.5".to_owned(), "fd00:1::5".to_owned()],
            ..NetworkInterface::default()
        };
        let volume = AttachedVolume {
            device: String::new(),
            volume_id: "v".to_owned(),
            ends_with_instance: true,
            size_bytes: 20 << 30,
        };
        let instance = Instance {
            id: "i".to_owned(),
            name: "web".to_owned(),
            cpus: 2,
            memory_mib: 2_048,
            image_id: "d".to_owned(),
            volumes: vec![volume],
            interfaces: vec![interface],
            power: Power::Running.into(),
            state: state.into(),
            reason: reason.to_owned(),
            state_since_unix_ms: 1_797_562_238_281,
            machine: "host-1".to_owned(),
            tags: [("team".to_owned(), "shop".to_owned())].into(),
            ..Instance::default()
        };
        InstanceRow::new(instance, &names("d", "debian"))
    }

    fn lines(row: &InstanceRow) -> String {
        let details = row.details(&names("v", "data"), &Names::default(), "shop");
        details.iter().map(|detail| detail.cells().join(" | ")).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn row_shows_addresses() {
        let row = instance(State::Running, "");
        let cells = row.cells().join(" | ");
        assert_eq!(cells, "web | running | 10.0.0.5, fd00:1::5 | 2 | 2 GiB | debian | host-1 | ");
        let json = serde_json::to_value(&row).unwrap();
        assert_eq!(json["state"], "RUNNING");
        assert_eq!(json["interfaces"][0]["addresses"][1], "fd00:1::5");
    }

    #[test]
    fn details_show_reason_and_suggested_command() {
        expect_test::expect![[r#"
            state | failed since 2026-12-18 02:50:38 (UTC)
            why | the image is gone
            next | photon vm logs web --project shop
            node | host-1
            processors | 2
            memory | 2 GiB
            image | debian
            disk | data, 20 GiB, deleted with the instance
            network | 10.0.0.5, fd00:1::5 (02:00:00:00:01:0a), port p
            tags | team=shop
            id | i"#]]
        .assert_eq(&lines(&instance(State::Failed, "the image is gone")));
        assert!(lines(&instance(State::Off, "")).contains("next | photon vm start web --project shop\n"));
        assert!(!lines(&instance(State::Running, "")).contains("next"));
    }
}
