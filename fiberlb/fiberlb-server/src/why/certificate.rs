//! Checks the name and dates of the certificate that a listener has presented. Pure. Which issuers a client
//! trusts is unknown here.

use photon_runtime::advice::FixKind;
use rustls::{
    client::verify_server_name,
    pki_types::{CertificateDer, ServerName},
    server::ParsedCertificate,
};
use time::OffsetDateTime;

use super::{
    Url,
    site::{Site, name_or_id},
    step::{Layer, Step, list},
};
use crate::{
    certificates::{CertificateInfo, read_chain},
    host_names::covers,
    metadata::{records::CertificateRecord, tls::Purpose},
    plan::Plan,
};

pub(super) fn check(site: &Site<'_>, url: &Url, leaf: &CertificateDer<'_>, now_unix_ms: u64) -> Step {
    let ids = site.record.certificates.iter().flat_map(|served| served.all());
    let mut records = ids.filter_map(|id| Some((id, site.plan.source.certificates.get(&id)?)));
    let Some((id, record)) = records.find(|(_, record)| read_chain(&record.chain).first() == Some(leaf))
    else {
        return Layer::Certificate
            .unknown("the node presents another version of the certificate than is stored");
    };
    let name = name_or_id(&record.name, id);
    let Some(defect) = defect(record, url, now_unix_ms) else {
        let end = date(CertificateInfo::from_pem(&record.chain).not_after_unix_s);
        return Layer::Certificate.ok(format!("{name} covers {} until {end}", url.host));
    };
    let mut step = Layer::Certificate.broken(format!("certificate {name} {defect}"));
    let is_covered = covers_host(record, url);
    if url.ip().is_some() && !is_covered {
        step.message += "; use a host name in the URL";
        return step;
    }
    // An additional certificate leaves the listener's other names alone, but cannot override one for this name.
    if !is_covered && let Some(other) = find_valid(site.plan, site.project, url, now_unix_ms) {
        let fix = FixKind::AddSniCertificate
            .fix()
            .with("listener", site.listener_name())
            .with("certificate", other);
        return step.with_fix(site.project, fix);
    }
    match &record.acme {
        Some(acme) if acme.hosts.iter().any(|host| covers(host, &url.host)) => {
            step.message += &match acme.failure.as_str() {
                "" => "; its order is pending".to_owned(),
                failure => format!("; its order failed and will be retried: {failure}"),
            };
            step
        }
        Some(acme) => {
            let hosts = format!("{},{}", acme.hosts.join(","), url.host);
            step.with_fix(
                site.project,
                FixKind::SetAcmeHosts.fix().with("certificate", &name).with("hosts", hosts),
            )
        }
        None => step.with_fix(site.project, FixKind::ReplaceCertificate.fix().with("certificate", &name)),
    }
}

/// The name of one of the project's certificates that is valid for the URL.
pub(super) fn find_valid(plan: &Plan, project: &str, url: &Url, now_unix_ms: u64) -> Option<String> {
    let mut own = plan.source.certificates.iter().filter(|(id, _)| plan.source.project_of(**id) == project);
    let valid = own.find(|(_, record)| {
        record.is_usable_for(Purpose::Identity) && defect(record, url, now_unix_ms).is_none()
    });
    valid.map(|(id, record)| name_or_id(&record.name, id))
}

fn covers_host(record: &CertificateRecord, url: &Url) -> bool {
    let chain = read_chain(&record.chain);
    let leaf = chain.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
    let name = ServerName::try_from(url.host.as_str()).ok();
    leaf.zip(name).is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
}

/// Why browsers refuse a certificate.
fn defect(record: &CertificateRecord, url: &Url, now_unix_ms: u64) -> Option<String> {
    let info = CertificateInfo::from_pem(&record.chain);
    let now_unix_s = (now_unix_ms / 1_000).cast_signed();
    if record.acme.as_ref().is_some_and(crate::metadata::acme::AcmeRecord::is_self_signed) {
        Some("has not been issued yet".to_owned())
    } else if !covers_host(record, url) {
        Some(match info.dns_names.iter().any(|name| covers(name, &url.host)) {
            true => format!("lacks the subject alternative name {}, which browsers require", url.host),
            false => format!("covers {}, but not {}", list(&info.dns_names), url.host),
        })
    } else if now_unix_s > info.not_after_unix_s {
        Some(format!("expired on {}; the node's date is {}", date(info.not_after_unix_s), date(now_unix_s)))
    } else if now_unix_s < info.not_before_unix_s {
        Some(format!("is not valid yet; the node's date is {}", date(now_unix_s)))
    } else {
        None
    }
}

fn date(unix_s: i64) -> String {
    OffsetDateTime::from_unix_timestamp(unix_s)
        .map_or_else(|_| unix_s.to_string(), |time| time.date().to_string())
}
