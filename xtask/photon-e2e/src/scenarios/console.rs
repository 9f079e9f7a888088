//! The web console in headless Chromium. The tests themselves are in `photon/photon-console/browser-tests`.

use std::{path::Path, time::Duration};

use anyhow::Result;

use super::{
    Run,
    one_cloud::build_image,
    print_note,
    scripts::{measured_time, script},
};
use crate::budget;

const RESPONSE_TIME_MAX: Duration = Duration::from_millis(100);

pub(super) async fn console_logs_in_and_stores_an_object(run: Run) -> Result<()> {
    run_browser_tests(run, "console/smoke.sh").await
}

pub(super) async fn console_builds_and_deletes_the_shop(run: Run) -> Result<()> {
    build_image(&run)?;
    run_browser_tests(run, "console/shop.sh").await
}

pub(super) async fn console_enforces_access_and_submits_its_forms(run: Run) -> Result<()> {
    run_browser_tests(run, "console/access.sh").await
}

pub(super) async fn console_keeps_projects_apart_in_lists_and_tabs(run: Run) -> Result<()> {
    run_browser_tests(run, "console/lists.sh").await
}

pub(super) async fn console_forms_have_the_effect_of_their_commands(run: Run) -> Result<()> {
    run_browser_tests(run, "console/parity.sh").await
}

pub(super) async fn console_works_through_outages_and_on_two_nodes(run: Run) -> Result<()> {
    build_image(&run)?;
    run_browser_tests(run, "console/faults.sh").await
}

pub(super) async fn console_filters_and_exports_the_audit_log(run: Run) -> Result<()> {
    run_browser_tests(run, "console/audit.sh").await
}

pub(super) async fn console_logs_users_in_through_an_oidc_provider(run: Run) -> Result<()> {
    run_browser_tests(run, "console/users.sh").await
}

pub(super) async fn console_shows_health_and_applies_fixes(run: Run) -> Result<()> {
    run_browser_tests(run, "console/fixes.sh").await
}

pub(super) async fn console_manages_second_factors_and_credentials(run: Run) -> Result<()> {
    run_browser_tests(run, "console/credentials.sh").await
}

pub(super) async fn console_forwards_ports_and_creates_lan_networks(run: Run) -> Result<()> {
    run_browser_tests(run, "console/publishing.sh").await
}

pub(super) async fn console_marks_what_a_project_file_manages(run: Run) -> Result<()> {
    run_browser_tests(run, "console/project_files.sh").await
}

pub(super) async fn console_and_cli_list_the_same_interruptions(run: Run) -> Result<()> {
    run_browser_tests(run, "console/interruptions.sh").await
}

pub(super) async fn manual_pictures_are_drawn_from_the_shop(run: Run) -> Result<()> {
    build_image(&run)?;
    run_browser_tests(run, "console/pictures.sh").await
}

/// A list or search of 1,000 instances takes at most 100 ms.
pub(super) async fn console_is_fast_with_many_instances(run: Run) -> Result<()> {
    let dir = run.dir.clone();
    run_browser_tests(run, "console/speed.sh").await?;
    for action in ["list", "search", "sort", "find"] {
        let time = measured_time(&dir, action)?;
        print_note(&format!("{action}: {time:?}"));
        budget::time(&format!("the console's {action}"), time, RESPONSE_TIME_MAX)?;
    }
    Ok(())
}

pub(super) async fn run_browser_tests(run: Run, path: &'static str) -> Result<()> {
    xtask::web::stage(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), &run.dir.join("console"))?;
    script(run, path).await
}
