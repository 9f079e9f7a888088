//! The scenarios: each starts a cloud of its own, says in its name what must hold, and fails when it does not.

mod balancing;
mod computer;
mod conformance;
pub(crate) mod containers;
mod dead_voter;
mod differential;
mod edits;
mod elections;
mod etcdctl;
mod faults;
mod gateway;
mod guide;
mod installation;
pub(crate) mod instances;
mod joining;
mod kills;
mod leaders;
mod leases;
pub(crate) mod migration;
pub(crate) mod networks;
mod nixos;
mod objects;
mod openstack;
mod overload;
mod patroni;
mod power_cuts;
mod prefixes;
mod programs;
mod refusals;
mod registry;
mod released;
mod replaced_disks;
mod restores;
mod scale;
mod signatures;
mod suites;
mod syscalls;
mod typed;
mod writers;
mod zone_files;

use std::{
    path::{Path, PathBuf},
    pin::Pin,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, ValueEnum};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::{
    cloud::Backend,
    report::{self, Ended},
};

/// Which scenarios to run, and with what.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    /// Something else than the scenarios.
    #[command(subcommand)]
    pub(crate) what: Option<What>,
    /// Makes the same choices again; by default a new one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Only scenarios whose name contains this. Some take long and run only when they are meant.
    #[arg(long, default_value = "")]
    filter: String,
    /// Only with this metadata backend; by default with each that the scenario knows.
    #[arg(long, value_enum)]
    backend: Option<Backend>,
    /// Keep the folders of the clouds, also of scenarios that passed.
    #[arg(long)]
    keep: bool,
    /// How much of it.
    #[arg(long, value_enum, default_value = "pr")]
    tier: Tier,
    /// How long to begin anew with other seeds, with `--tier soak`.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    minutes: u64,
    /// Repeat what failed: one scenario with the same choices.
    #[arg(long, value_name = "SEED/SCENARIO", value_parser = repro, conflicts_with_all = ["seed", "filter", "tier"])]
    repro: Option<(u64, String)>,
}

/// How much is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tier {
    /// What each change must pass: every scenario, each service with its records in each store, each fault at some store.
    Pr,
    /// Every fault at every store that it applies to, at full length, moves under faults, and suites that take long to build.
    Full,
    /// The same again and again, with other seeds each time.
    Soak,
}

fn repro(text: &str) -> Result<(u64, String), String> {
    let (seed, name) =
        text.split_once('/').ok_or("it is SEED/SCENARIO, as a run that failed has printed it")?;
    Ok((seed.parse().map_err(|error| format!("{seed:?} is no seed: {error}"))?, name.to_owned()))
}

/// What can be run beside the scenarios.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum What {
    /// Break a FlareDB cluster under load in every way, and check what its clients saw.
    Flaredb(crate::faults::Options),
    /// Do the same to a ChainFire cluster, or to one of etcd.
    Chainfire(crate::faults::V3Options),
    /// Do the same to services that keep their records in their own processes.
    Embedded(crate::faults::Options),
    /// Kill nodes of ChainFire's gossip and of Serf's, and measure how soon the others know.
    Gossip(crate::gossip::Options),
}

/// What a scenario is given.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    /// Seed of every choice that the scenario makes.
    pub(crate) seed: u64,
    /// A folder of its own.
    pub(crate) folder: PathBuf,
}

type Outcome = Pin<Box<dyn Future<Output = Result<()>>>>;

struct Scenario {
    name: &'static str,
    backend: Backend,
    /// Whether it bears another one beside it, because it measures no time.
    shares: bool,
    start: fn(Run) -> Outcome,
}

macro_rules! scenarios {
    ($($backend:ident $module:ident :: $name:ident),+ $(,)?) => {
        [$(Scenario {
            name: stringify!($name),
            backend: Backend::$backend,
            shares: false,
            start: |run| Box::pin($module::$name(run)),
        }),+]
    };
}

/// Those that take too long, or need a machine of their own, and run only when they are named.
fn by_name() -> impl Iterator<Item = Scenario> {
    scenarios![
        Flaredb elections::nobody_is_elected_without_a_cause_in_ten_minutes,
        Flaredb elections::nobody_is_elected_without_a_cause_in_half_a_minute,
        Flaredb migration::hundred_thousand_records_move_beside_a_mirror_of_etcdctls,
        Chainfire elections::chainfire_elects_nobody_without_a_cause_in_ten_minutes,
        Flaredb dead_voter::leader_stays_level_for_ten_minutes_beside_a_dead_voter,
        Flaredb dead_voter::leader_stays_level_for_ten_minutes_with_few_files_beside_a_dead_voter,
        Flaredb dead_voter::leader_stays_level_for_a_minute_with_few_files_beside_a_dead_voter,
        Flaredb faults::dead_node_with_2_gib_is_replaced_under_load,
        Flaredb scale::scan_of_two_million_keys_is_of_one_revision_and_takes_little_memory,
        Flaredb scale::ten_gib_are_held_with_2_gib_of_memory_and_served_ten_seconds_after_a_kill,
        Chainfire suites::suites_of_others_pass_on_etcd,
        Chainfire suites::suites_of_others_pass_on_chainfire,
        Flaredb replaced_disks::flaredb_loses_nothing_when_a_hundred_disks_are_replaced,
        Chainfire replaced_disks::chainfire_loses_nothing_when_a_hundred_disks_are_replaced,
        Flaredb replaced_disks::node_outlives_twenty_kills_while_it_installs_a_snapshot,
        Flaredb joining::certificates_of_a_minute_are_renewed_for_ten_minutes_and_after_a_rest,
        Chainfire patroni::patroni_fails_over_on_chainfire,
        Chainfire leases::sessions_of_a_thousand_holders_end_in_time_for_six_minutes,
        Chainfire leases::leases_end_in_time_on_slow_disks,
        Flaredb overload::ten_times_the_clients_are_refused_or_served_for_a_minute,
        Flaredb objects::acknowledged_objects_survive_twenty_kills,
        Flaredb objects::requests_stay_quick_when_two_of_eight_machines_die,
        Flaredb objects::bucket_of_a_million_keys_is_listed_in_milliseconds,
        Flaredb objects::uploads_and_downloads_of_256_mib_take_little_memory,
        Embedded objects::room_of_ten_times_2_gib_comes_back,
        Embedded balancing::large_and_compressed_messages_of_autobahn_end_the_same,
        Embedded signatures::hundred_thousand_requests_that_botocore_signs_are_accepted,
    ]
    .into_iter()
}

/// Those that each change must pass, and that share the machine.
fn sharing() -> impl Iterator<Item = Scenario> {
    of_records().chain(of_services()).map(|scenario| Scenario { shares: true, ..scenario })
}

/// Of those, the ones about where records are, and about names.
fn of_records() -> impl Iterator<Item = Scenario> {
    scenarios![
        Embedded conformance::embedded_backend_passes_the_conformance_suite,
        Flaredb conformance::flaredb_with_one_node_passes_the_conformance_suite,
        Flaredb conformance::flaredb_with_three_nodes_passes_the_conformance_suite,
        Chainfire conformance::chainfire_backend_with_one_etcd_passes_the_conformance_suite,
        Chainfire conformance::chainfire_backend_with_three_etcds_passes_the_conformance_suite,
        Chainfire conformance::chainfire_backend_with_three_chainfires_passes_the_conformance_suite,
        Chainfire leases::watch_with_a_password_goes_on_when_etcd_has_forgotten_the_token,
        Flaredb migration::plans_write_nothing_and_moves_refuse_what_is_in_their_way,
        Flaredb migration::paused_move_goes_on_although_chainfire_has_compacted,
        Flaredb migration::records_move_from_etcd_and_back,
        Flaredb migration::records_go_back_although_the_way_was_ended_meanwhile,
        Flaredb migration::closed_move_ends_or_is_taken_back_whatever_chainfire_has_forgotten,
        Flaredb migration::move_that_fails_when_chainfire_is_closed_lets_the_service_go_on,
        Flaredb restores::service_follows_its_records_through_restores_of_an_older_backup,
        Chainfire restores::service_follows_its_records_through_restores_of_chainfire,
        Flaredb prefixes::each_service_owns_its_namespace_and_nothing_else,
        Embedded prefixes::flashdns_serves_from_the_embedded_backend,
        Chainfire prefixes::flashdns_serves_from_the_chainfire_backend,
        Flaredb prefixes::flashdns_serves_from_the_flaredb_backend,
        Embedded nixos::nix_files_evaluate_and_refuse_mistakes,
        Embedded zone_files::zone_files_are_read_as_bind_reads_them,
        Embedded typed::records_are_published_as_they_are_typed,
        Chainfire gateway::curl_gets_from_chainfire_what_it_gets_from_etcd,
        Flaredb refusals::wrong_calls_are_refused_with_one_clear_message,
        Flaredb refusals::processes_that_cannot_start_say_why,
        Flaredb released::data_of_the_first_release_opens_whole,
        Chainfire released::snapshots_of_the_first_release_are_restored,
        Flaredb guide::guide_works_as_it_is_typed,
        Chainfire migration::load_balancers_move_from_chainfire_to_flaredb_under_load,
        Flaredb replaced_disks::flaredb_loses_nothing_when_disks_are_replaced,
        Chainfire replaced_disks::chainfire_loses_nothing_when_disks_are_replaced,
        Flaredb replaced_disks::node_outlives_kills_while_it_installs_a_snapshot,
        Chainfire etcdctl::etcdctl_drives_etcd,
        Chainfire etcdctl::etcdctl_drives_chainfire,
        Flaredb migration::records_move_while_their_service_writes,
        Flaredb migration::migrator_is_killed_at_every_step_and_another_one_goes_on,
        Flaredb migration::flashdns_answers_and_is_edited_while_its_zones_move,
        Flaredb migration::objects_move_from_chainfire_to_flaredb_while_they_are_written,
        Chainfire migration::networks_move_from_chainfire_to_flaredb_under_load,
        Chainfire migration::instances_move_from_chainfire_to_flaredb_under_load,
    ]
    .into_iter()
}

/// The ones about what people have in the cloud.
fn of_services() -> impl Iterator<Item = Scenario> {
    scenarios![
        Embedded signatures::requests_that_botocore_signs_are_accepted,
        Embedded objects::boto3_does_its_daily_work,
        Flaredb objects::boto3_does_its_daily_work_over_flaredb,
        Embedded objects::buckets_are_hosts_under_a_domain,
        Embedded objects::tools_for_s3_get_back_what_they_store,
        Embedded objects::aws_sdk_for_javascript_does_its_daily_work,
        Embedded objects::bucket_policies_decide_who_gets_in,
        Embedded objects::forms_of_web_pages_upload_as_their_policies_say,
        Flaredb objects::no_commit_to_a_table_of_delta_lake_is_lost,
        Flaredb objects::of_64_writers_of_one_key_one_wins,
        Flaredb objects::two_processes_use_up_one_quota_and_no_more,
        Flaredb objects::projects_know_nothing_of_each_other,
        Embedded objects::what_cannot_be_done_is_refused_and_leaves_nothing,
        Embedded balancing::member_that_dies_gets_no_requests_until_it_is_back,
        Flaredb balancing::member_that_dies_gets_no_requests_until_it_is_back_over_flaredb,
        Embedded balancing::no_request_fails_while_members_change_200_times,
        Flaredb balancing::load_is_balanced_while_the_database_and_the_api_restart,
        Flaredb balancing::load_balancers_belong_to_their_project,
        Embedded balancing::wrong_load_balancers_are_refused_and_change_nothing,
        Flaredb networks::networks_belong_to_their_project,
        Flaredb networks::addresses_are_given_out_once,
        Embedded balancing::hosts_have_certificates_that_change_under_their_clients,
        Embedded balancing::certificate_comes_from_a_ca_and_is_renewed_under_its_clients,
        Embedded balancing::clients_and_servers_speak_http2_and_grpc,
        Embedded balancing::requests_go_by_rules_and_clients_back_to_their_server,
        Embedded balancing::streams_and_datagrams_pass_as_they_are,
        Flaredb balancing::no_client_notices_that_the_program_is_replaced,
        Embedded balancing::no_client_notices_that_the_program_is_replaced_with_its_records,
        Embedded balancing::guide_to_load_balancers_works_as_it_is_typed,
        Embedded balancing::members_get_nothing_that_two_servers_read_differently,
        Embedded balancing::octavias_cookbook_works_as_it_is_typed,
        Embedded balancing::flows_stay_with_their_members_when_another_one_is_removed,
        Embedded networks::openstack_networks_work_as_they_are_typed,
        Embedded networks::guide_to_networks_works_as_it_is_typed,
        Flaredb instances::instance_lives_from_image_to_deletion,
        Flaredb instances::guests_move_and_remember,
        Flaredb instances::what_cannot_be_is_refused_and_leaves_nothing,
        Flaredb programs::programs_use_the_control_apis_by_http,
        Embedded objects::buckets_are_imported_and_go_on_after_an_interruption,
        Flaredb objects::two_of_eight_machines_die_for_good,
        Flaredb balancing::routers_spread_clients_over_machines,
        Flaredb networks::two_tenants_with_the_same_addresses_never_meet,
        Flaredb networks::frames_of_a_hostile_guest_are_stopped,
        Flaredb networks::guests_get_their_addresses,
        Flaredb networks::why_is_right_about_random_pairs,
        Flaredb networks::each_flow_has_its_record_at_both_ends,
        Flaredb networks::three_data_planes_agree,
        Flaredb networks::guest_boots_with_its_address_name_and_metadata,
    ]
    .into_iter()
}

fn all() -> impl Iterator<Item = Scenario> {
    scenarios![
        Flaredb edits::every_change_is_answered_within_100_ms_of_the_command,
        Flaredb kills::acknowledged_writes_survive_kills_of_the_leader_and_of_all_nodes,
        Flaredb leaders::no_write_is_lost_when_the_leader_is_killed_twenty_times_under_64_writers,
        Flaredb faults::flaredb_keeps_its_promises_under_faults,
        Embedded faults::services_keep_their_records_themselves,
        Flaredb faults::dead_node_is_replaced_under_load,
        Chainfire faults::leases_survive_a_stopped_leader_and_clocks_an_hour_off,
        Chainfire faults::no_write_is_lost_when_chainfires_leader_is_killed_twenty_times,
        Flaredb scale::scan_beside_a_writer_is_of_one_revision_and_takes_little_memory,
        Flaredb scale::killed_node_serves_what_it_held_within_ten_seconds,
        Chainfire leases::thousand_leases_end_in_time_and_none_that_is_kept_alive,
        Chainfire leases::leases_are_kept_through_a_follower_whose_leader_is_stopped,
        Chainfire registry::instances_are_found_for_as_long_as_they_may_be_called,
        Chainfire registry::process_is_registered_while_it_takes_calls,
        Flaredb syscalls::no_write_is_acknowledged_before_a_quorum_has_synced_it,
        Flaredb syscalls::one_sync_serves_many_writers,
        Embedded differential::answers_agree_with_nsd_and_knot_where_those_agree,
        Embedded typed::import_outlasts_the_time_out,
        Flaredb objects::acknowledged_objects_survive_kills,
        Flaredb balancing::address_of_a_dead_machine_is_served_within_a_second,
        Flaredb balancing::kernel_balances_packets_without_the_process,
        Flaredb networks::groups_let_in_what_they_allow_and_cut_what_they_do_not_allow_any_more,
        Flaredb networks::routers_connect_networks_and_floating_ips_reach_guests,
        Flaredb networks::packets_go_on_whatever_happens_to_the_process,
        Flaredb instances::guests_go_on_while_their_process_is_killed,
        Flaredb instances::lost_machines_guests_run_elsewhere_and_never_twice,
        // Beside a busy scenario they starve: the control group of all containers weighs as much as one thread of it.
        Flaredb containers::clusters_in_containers_survive_kills_and_an_upgrade,
        Flaredb joining::machines_join_by_one_command,
        Flaredb joining::first_of_five_machines_is_lost_and_replaced_by_two_commands,
    ]
    .into_iter()
    .chain(sharing())
}

/// Every fault at every store, at full length, and what takes long to build or to run.
fn full() -> impl Iterator<Item = Scenario> {
    scenarios![
        Embedded faults::embedded_stores_hold_what_services_wrote_under_every_fault,
        Chainfire faults::chainfire_holds_what_services_wrote_under_every_fault,
        Flaredb faults::flaredb_holds_what_services_wrote_under_every_fault,
        Chainfire migration::records_move_and_go_back_whatever_breaks,
        Embedded objects::tests_of_object_store_pass,
        Flaredb objects::of_64_writers_of_one_key_one_wins_a_thousand_times,
        Flaredb objects::bucket_of_a_hundred_thousand_keys_is_listed,
        Flaredb objects::many_uploads_and_downloads_take_little_memory,
        Embedded objects::silent_client_is_given_up_after_a_minute,
        Embedded objects::room_of_what_was_replaced_comes_back,
        Embedded power_cuts::acknowledged_objects_survive_power_cuts,
        Flaredb balancing::tests_of_octavia_pass,
        Flaredb networks::tests_of_neutron_pass,
        Flaredb instances::guide_to_instances_works_as_it_is_typed,
        Flaredb instances::clones_answer_quickly_and_share_no_secret,
        Flaredb instances::boto3_and_awscli_run_instances,
        Flaredb joining::any_of_five_machines_may_die,
        Flaredb joining::certificates_are_renewed_under_load_and_after_a_rest,
        Flaredb installation::unpacked_tarball_is_a_whole_cloud,
        Flaredb networks::thousand_connections_end_when_their_rule_is_withdrawn,
        Flaredb networks::packets_go_on_through_fifty_kills_and_five_minutes_without_a_database,
        Flaredb networks::why_is_right_about_five_hundred_random_pairs,
        Flaredb networks::three_data_planes_agree_about_a_thousand_packets,
        Embedded networks::packets_go_on_where_the_kernel_has_no_links_for_programs,
        Flaredb instances::guests_go_on_while_their_process_is_killed_fifty_times,
        Flaredb balancing::no_client_notices_a_thousand_changes_in_a_minute,
        Flaredb balancing::no_client_notices_a_minute_without_the_database_and_new_processes,
        Embedded balancing::cases_of_autobahn_end_the_same_through_a_load_balancer,
        Embedded balancing::slow_clients_take_little_memory_and_nothing_from_others,
        Embedded balancing::idle_connections_take_16_kib_each,
        Embedded balancing::idle_connections_of_http2_take_24_kib_each,
        Embedded balancing::members_that_fail_are_found_in_time_and_no_request_is_lost,
        Flaredb balancing::ten_thousand_members_are_in_force_within_a_second,
    ]
    .into_iter()
}

/// A figure that a scenario found.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
fn say(figure: &str) {
    println!("       {figure}");
}

/// Scenarios that run at the same time, where they bear it.
const SIDE_BY_SIDE: usize = 2;

/// Runs the chosen scenarios, most of them one after the other; fails if any did.
///
/// # Errors
/// When the folder for their data cannot be made.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(crate) async fn run(options: Options) -> Result<ExitCode> {
    let mut seed =
        options.repro.as_ref().map(|(seed, _)| *seed).or(options.seed).unwrap_or_else(rand::random);
    let root = tempfile::Builder::new().prefix("photon-e2e-").tempdir()?;
    let (mut ended, started) = (Vec::new(), Instant::now());
    loop {
        println!("seed {seed} (repeat with: cargo xtask e2e --seed {seed})");
        ended.extend(round(&options, seed, root.path()).await?);
        let is_over = started.elapsed() >= Duration::from_secs(60 * options.minutes);
        if options.tier != Tier::Soak || is_over || ended.is_empty() {
            break;
        }
        seed = rand::random();
    }
    if ended.is_empty() {
        println!("no scenario has {:?} in its name; they are:", options.filter);
        all().chain(full()).chain(by_name()).for_each(|scenario| println!("     {}", scenario.name));
    }
    if ended.iter().any(|ended| ended.folder.exists()) {
        println!(
            "the report is {}, with logs and notes beside it",
            report::write(&root.keep(), &ended)?.display()
        );
    }
    // Whoever has only the end of a long log still learns what failed.
    let failures: Vec<String> = ended.iter().filter_map(Ended::failure).collect();
    failures.iter().for_each(|failure| println!("{failure}"));
    let failed = failures.len();
    println!("{} passed, {failed} failed, in {} s", ended.len() - failed, started.elapsed().as_secs());
    Ok(if failed == 0 && !ended.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Each of the chosen scenarios, once.
async fn round(options: &Options, seed: u64, root: &Path) -> Result<Vec<Ended>> {
    let play = async |scenario: Scenario| {
        let folder = root.join(format!("{seed}-{}", scenario.name));
        if scenario.shares {
            play_apart(scenario, seed, folder, options.keep).await
        } else {
            play(&scenario, seed, folder, options.keep).await
        }
    };
    let (sharing, alone): (Vec<_>, Vec<_>) =
        options.chosen().into_iter().partition(|scenario| scenario.shares);
    let mut ended = Vec::new();
    for scenario in alone {
        ended.push(play(scenario).await?);
    }
    let sharing: Vec<_> =
        stream::iter(sharing).map(play).buffer_unordered(SIDE_BY_SIDE).try_collect().await?;
    ended.extend(sharing);
    Ok(ended)
}

impl Options {
    fn chosen(&self) -> Vec<Scenario> {
        let named = by_name().chain(full());
        if let Some((_, name)) = &self.repro {
            return all().chain(named).filter(|scenario| scenario.name == name).collect();
        }
        let tier: Vec<_> = match self.tier {
            Tier::Pr => all().chain(named.filter(|_| !self.filter.is_empty())).collect(),
            Tier::Full | Tier::Soak => full().collect(),
        };
        let is_meant = |scenario: &Scenario| {
            scenario.name.contains(&self.filter)
                && self.backend.is_none_or(|backend| backend == scenario.backend)
        };
        tier.into_iter().filter(is_meant).collect()
    }
}

/// Runs a scenario on a thread of its own: while it waits for a program to end, those beside it go on.
async fn play_apart(scenario: Scenario, seed: u64, folder: PathBuf, keep: bool) -> Result<Ended> {
    let stop = CancellationToken::new();
    let _guard = stop.clone().drop_guard();
    let thread = tokio::task::spawn_blocking(move || {
        let played = stop.run_until_cancelled(play(&scenario, seed, folder, keep));
        Handle::current().block_on(played).context("interrupted")?
    });
    thread.await?
}

/// Runs one scenario in a folder of its own. Of one that held, only notes of what services went through stay.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
async fn play(scenario: &Scenario, seed: u64, folder: PathBuf, keep: bool) -> Result<Ended> {
    let name = scenario.name;
    println!("     … {name}");
    std::fs::create_dir(&folder).context("the folder of the scenario cannot be made")?;
    let started = Instant::now();
    let outcome = (scenario.start)(Run { seed, folder: folder.clone() }).await;
    let took = started.elapsed();
    let seconds = took.as_secs_f64();
    match &outcome {
        Ok(()) => println!("PASS {name} ({seconds:.1} s)"),
        Err(error) => {
            println!(
                "FAIL {name} ({seconds:.1} s, repeat with: cargo xtask e2e --repro {seed}/{name}): {error:#}"
            );
        }
    }
    if outcome.is_ok() && !keep {
        report::forget_data(&folder)?;
    }
    let error = outcome.err().map(|error| format!("{error:#}"));
    Ok(Ended { name, seed, took, error, folder })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_failure_prints_repeats_it() {
        assert_eq!(repro("7/a_b"), Ok((7, "a_b".to_owned())));
        assert!(repro("a_b").is_err() && repro("x/a_b").is_err());
    }
}
