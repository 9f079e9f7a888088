//! Zones that are restricted to a project, and the bound on a project's zone files.

use std::sync::Arc;

use flashdns_core::{
    Catalog, Transport,
    present::{Included, parse_files_within},
};

use crate::helpers::{catalog, query, render, reply, with_edns, zone};

/// Queries as a guest of `project`, a one-byte ID, and renders the reply.
fn query_as_project(catalog: &Catalog, question: &str, project: Option<u8>) -> String {
    let mut packet = with_edns(query(question), 1232, 0);
    if let Some(project) = project {
        *packet.last_mut().unwrap() = 5;
        packet.extend(65_051_u16.to_be_bytes());
        packet.extend([0, 1, project]);
    }
    render(&reply(catalog, &packet, Transport::Tcp).unwrap())
}

#[test]
fn restricted_zone_is_hidden_from_other_projects_and_their_aliases() {
    let catalog = catalog(&[("example", "www CNAME www.cdn.test.")])
        .with_project_zone(Arc::new(zone("cdn.test", "www A 192.0.2.66")), Some("b"))
        .with_project_zone(Arc::new(zone("b.test", "www CNAME www.cdn.test.")), Some("b"));
    assert_eq!(query_as_project(&catalog, "www.cdn.test A", Some(b'a')), "REFUSED");
    assert_eq!(query_as_project(&catalog, "cdn.test DS", Some(b'a')), "REFUSED");
    for project in [None, Some(b'b')] {
        assert!(query_as_project(&catalog, "www.b.test A", project).contains("192.0.2.66"));
    }
    for project in [None, Some(b'a')] {
        let expected = "NOERROR aa\nans www.example. 300 CNAME www.cdn.test.";
        assert_eq!(query_as_project(&catalog, "www.example A", project), expected);
    }
}

#[test]
fn includes_and_generated_records_count_against_the_bound() {
    let name = "example".parse().unwrap();
    let included = Included::from([("comment".to_owned(), vec![b';'; 1_000])]);
    for file in ["$INCLUDE comment\n".repeat(20), "$GENERATE 1-200 h$ A 192.0.2.1".to_owned()] {
        assert!(parse_files_within(file.as_bytes(), &included, &name, 100_000).is_ok());
        let error = parse_files_within(file.as_bytes(), &included, &name, 10_000).unwrap_err();
        assert!(error.to_string().contains("quota"), "{error}");
    }
}
