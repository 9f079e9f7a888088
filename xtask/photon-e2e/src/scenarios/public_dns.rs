//! FlashDNS as the primary of a public zone, with real secondaries, update clients and a validating resolver.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn knot_and_bind_follow_a_changing_zone(run: Run) -> Result<()> {
    script(run, "public_dns/secondaries.sh").await
}

pub(super) async fn nsupdate_and_certbot_stay_within_their_keys(run: Run) -> Result<()> {
    script(run, "public_dns/updates.sh").await
}

pub(super) async fn unbound_validates_through_rollovers_and_an_outage(run: Run) -> Result<()> {
    script(run, "public_dns/dnssec.sh").await
}

pub(super) async fn signed_zone_and_secondary_survive_restores(run: Run) -> Result<()> {
    script(run, "public_dns/restore.sh").await
}

pub(super) async fn signed_zone_survives_wrong_clocks(run: Run) -> Result<()> {
    script(run, "public_dns/clocks.sh").await
}

pub(super) async fn signed_zones_move_from_knot_while_unbound_validates(run: Run) -> Result<()> {
    script(run, "public_dns/move.sh").await
}

pub(super) async fn delegations_maintain_themselves(run: Run) -> Result<()> {
    script(run, "public_dns/delegations.sh").await
}
