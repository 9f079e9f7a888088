//! Each problem in the manual appears in `photon doctor`, is notified, and clears. `problems/table.txt` has the
//! causes, and each script builds the cloud for some of its rounds.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn every_problem_in_the_manual_has_a_cause(run: Run) -> Result<()> {
    script(run, "problems/coverage.sh").await
}

pub(super) async fn problems_of_services_are_reported(run: Run) -> Result<()> {
    script(run, "problems/services.sh").await
}

pub(super) async fn problems_of_resources_are_reported(run: Run) -> Result<()> {
    script(run, "problems/resources.sh").await
}

pub(super) async fn problems_of_disks_are_reported(run: Run) -> Result<()> {
    script(run, "problems/disks.sh").await
}

pub(super) async fn problems_of_object_placement_are_reported(run: Run) -> Result<()> {
    script(run, "problems/objects.sh").await
}

pub(super) async fn problems_of_replicas_are_reported(run: Run) -> Result<()> {
    script(run, "problems/replicas.sh").await
}

pub(super) async fn problems_of_nodes_are_reported(run: Run) -> Result<()> {
    script(run, "problems/nodes.sh").await
}

pub(super) async fn problems_of_an_upgrade_are_reported(run: Run) -> Result<()> {
    script(run, "problems/upgrade.sh").await
}

pub(super) async fn notifications_outlive_their_sender_and_the_quorum(run: Run) -> Result<()> {
    script(run, "problems/delivery.sh").await
}

pub(super) async fn mail_passes_strict_and_local_relays(run: Run) -> Result<()> {
    script(run, "problems/relays.sh").await
}

pub(super) async fn heartbeat_stops_with_errors_and_on_a_restored_copy(run: Run) -> Result<()> {
    script(run, "problems/heartbeat.sh").await
}

pub(super) async fn expected_states_raise_no_alarms(run: Run) -> Result<()> {
    script(run, "problems/expected.sh").await
}

pub(super) async fn doctor_rehearses_and_saves_a_deleted_disk(run: Run) -> Result<()> {
    script(run, "problems/rehearsals.sh").await
}

pub(super) async fn problems_of_hosts_are_reported(run: Run) -> Result<()> {
    script(run, "problems/hosts.sh").await
}

pub(super) async fn problems_of_the_network_are_reported(run: Run) -> Result<()> {
    script(run, "problems/network.sh").await
}

pub(super) async fn doctor_names_accidents_on_a_host(run: Run) -> Result<()> {
    script(run, "problems/accidents.sh").await
}

pub(super) async fn busy_cloud_raises_no_false_alarms(run: Run) -> Result<()> {
    script(run, "problems/busy.sh").await
}
