//! Checks the declarations of all namespaces, and journals of earlier releases.

use metadata_store::SERVICES;

use super::*;

#[test]
fn every_service_has_a_layout() {
    for service in SERVICES {
        assert!(LAYOUTS.iter().any(|layout| layout.namespace == service), "{}", service.name);
    }
}

#[test]
fn declarations_do_not_contradict_each_other() {
    for (index, inner) in declarations().enumerate() {
        assert!(declarations().take(index).all(|earlier| earlier.path != inner.path), "{}", inner.path);
        for outer in declarations().filter(|outer| outer.path != inner.path && covers(outer.path, inner.path))
        {
            assert_eq!(inner.in_place, outer.in_place, "{}", inner.path);
            assert_eq!(outer.new_host, NewHost::Restore, "{}", outer.path);
        }
    }
    assert!(control::LAYOUT.declarations.iter().all(|declared| declared.in_place == InPlace::Keep));
}

/// Declaring `Edit` does nothing by itself. Write the step, and then add the path here.
#[test]
fn edited_records_have_a_step() {
    use flashdns_records::layout as dns;
    use lightningstor_records::layout as storage;
    use photon_projects::layout as shared;

    let both = [dns::ZONES, dns::SETTINGS, dns::LOG, storage::GARBAGE, storage::REPLICATIONS];
    let credentials =
        [shared::TOKENS, shared::TOKEN_NAMES, shared::TOKEN_COUNT, storage::ACCESS_KEYS, storage::PROJECTS];
    let rebuild = [
        storage::DISKS,
        shared::NODES,
        shared::NODE_COUNTER,
        shared::USERS,
        control::BACKUP_STATE,
        plasmavmc_records::layout::INSTANCES,
    ];

    let with_both = |paths: &[&'static str]| BTreeSet::from_iter(both.iter().chain(paths).copied());
    assert_eq!(BTreeSet::from_iter(in_place(InPlace::Edit)), with_both(&credentials));
    assert_eq!(BTreeSet::from_iter(on_new_host(NewHost::Edit)), with_both(&rebuild));
}

/// Replacing any other path would delete the backup's records, because the journal has none to put there.
#[test]
fn journal_of_release_0_3_replaces_only_the_paths_that_it_saved() {
    let journal: Preserved = serde_json::from_str(r#"{"infrastructure": {}}"#).unwrap();

    assert_eq!(
        Vec::from_iter(journal.replaced_paths()),
        [
            "/control/",
            "/fiberlb/machines/",
            "/lightningstor/backups/",
            "/lightningstor/cluster/",
            "/photon/counts/joined",
            "/photon/identity/",
            "/photon/join-tokens/",
            "/photon/machines/",
            "/plasmavmc/backups/",
            "/plasmavmc/cordons/",
            "/plasmavmc/hosts/",
            "/plasmavmc/leases/",
            "/plasmavmc/machines/",
            "/prismnet/access/policy",
            "/prismnet/balancers/",
            "/prismnet/encryption/nodes/",
            "/prismnet/encryption/setting",
            "/prismnet/hosts/",
            "/prismnet/machines/",
        ]
    );
}
