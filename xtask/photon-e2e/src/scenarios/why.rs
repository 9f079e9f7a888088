//! `photon why` against real requests, in a mock LAN.

use anyhow::Result;

use super::{Run, console::run_browser_tests, one_cloud::build_image, scripts::script};

pub(super) async fn why_names_each_break_of_the_shop(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "why/shop.sh").await
}

pub(super) async fn why_follows_any_url_to_own_listeners_only(run: Run) -> Result<()> {
    script(run, "why/urls.sh").await
}

pub(super) async fn console_follows_a_request_and_repairs_it(run: Run) -> Result<()> {
    run_browser_tests(run, "console/why.sh").await
}
