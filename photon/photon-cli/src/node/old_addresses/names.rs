//! Searches FlashDNS's records.

use anyhow::Result;
use flashdns_proto::v1::{
    ListRecordSetsRequest, ListSecondariesRequest, ListZonesRequest, RecordSet, Secondary,
};
use photon_client::pages::collect_pages;
use photon_runtime::advice::shell_quote;

use super::{Outdated, Translation};
use crate::{connect::FlashDns, context::Context};

pub(super) async fn search(
    context: &Context,
    timeout_s: u64,
    translation: &Translation,
    among_guests: &Translation,
) -> Result<Vec<Outdated>> {
    let client = FlashDns::from_context(context, timeout_s)?;
    let zones = collect_pages(async |page_token| {
        let request = ListZonesRequest { page_token, ..Default::default() };
        let page = client.zones().list_zones(client.request(request)).await?.into_inner();
        Ok((page.zones, page.next_page_token))
    });
    let mut found = Vec::new();
    for zone in zones.await?.into_iter().map(|zone| zone.name) {
        let records = collect_pages(async |page_token| {
            let request = ListRecordSetsRequest { zone: zone.clone(), page_token, ..Default::default() };
            let page = client.record_sets().list_record_sets(client.request(request)).await?.into_inner();
            let outdated = page.record_sets.iter().filter_map(|set| record_set(&zone, set, among_guests));
            Ok((outdated.collect(), page.next_page_token))
        });
        found.extend(records.await?);
        let request = ListSecondariesRequest { zone: zone.clone() };
        let secondaries =
            client.settings().list_secondaries(client.request(request)).await?.into_inner().secondaries;
        found.extend(secondaries.iter().filter_map(|entry| secondary(&zone, entry, translation)));
    }
    Ok(found)
}

fn record_set(zone: &str, set: &RecordSet, translation: &Translation) -> Option<Outdated> {
    // The service that owns a record set updates it.
    let data = translation.rewrite_all(&set.data).filter(|_| set.owner.is_empty())?;
    let data: Vec<_> = data.iter().map(|record| shell_quote(record)).collect();
    let fix = format!(
        "photon dns record update {} {} {} {}",
        shell_quote(zone),
        shell_quote(&set.name),
        set.r#type,
        data.join(" ")
    );
    Some(Outdated::new(format!("DNS record {} {}", set.name, set.r#type), &set.data.join(", "), fix))
}

fn secondary(zone: &str, secondary: &Secondary, translation: &Translation) -> Option<Outdated> {
    let new = translation.rewrite(&secondary.address)?;
    let zone_arg = shell_quote(zone);
    let mut add = format!("photon dns secondary add {zone_arg} {}", shell_quote(&new));
    if !secondary.key.is_empty() {
        add = format!("{add} --key {}", shell_quote(&secondary.key));
    }
    let remove = format!("photon dns secondary remove {zone_arg} {} --yes", shell_quote(&secondary.address));
    let value = format!("the secondary {}", secondary.address);
    Some(Outdated::new(format!("zone {zone}"), &value, format!("{add} && {remove}")))
}
