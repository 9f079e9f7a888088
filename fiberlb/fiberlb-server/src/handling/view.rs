//! Requests as rules look at them: read once, however many rules there are.

use super::{identity::Identity, rule::Names};
use crate::cookies;

/// The parts of a request that some rule is about.
#[derive(Debug, Clone)]
pub(super) struct View<'a> {
    /// In lower case, with the port if the client has named one.
    pub(super) host: String,
    /// Without the query.
    pub(super) path: &'a str,
    /// Each with the place of its name.
    pub(super) headers: Vec<(usize, &'a [u8])>,
    /// As above.
    pub(super) cookies: Vec<(usize, &'a [u8])>,
    /// Who sends it.
    pub(super) identity: &'a Identity,
}

impl<'a> View<'a> {
    pub(super) fn new(
        host: &str,
        target: &'a str,
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
        names: &Names,
        identity: &'a Identity,
    ) -> Self {
        let path = target.split_once('?').map_or(target, |(path, _query)| path);
        let host = canonical_host(host);
        let mut view = Self { host, path, headers: Vec::new(), cookies: Vec::new(), identity };
        if names.headers.is_empty() && names.cookies.is_empty() {
            return view;
        }
        for (name, value) in headers {
            if let Some(place) = names.headers.iter().position(|wanted| wanted.eq_ignore_ascii_case(name)) {
                view.headers.push((place, value));
            }
            if !names.cookies.is_empty() && name.eq_ignore_ascii_case("cookie") {
                let place = |name: &[u8]| names.cookies.iter().position(|wanted| wanted.as_bytes() == name);
                let cookies = cookies::sent(value);
                view.cookies.extend(cookies.filter_map(|(name, value)| Some((place(name)?, value))));
            }
        }
        view
    }

    pub(super) fn host_name(&self) -> &str {
        host_name(&self.host)
    }

    /// What is behind the last dot of the path's last part.
    pub(super) fn file_type(&self) -> Option<&'a str> {
        let (_, name) = self.path.rsplit_once('/')?;
        name.rsplit_once('.').map(|(_, file_type)| file_type)
    }

    /// The values of the name at this place.
    pub(super) fn values(all: &[(usize, &'a [u8])], place: usize) -> impl Iterator<Item = &'a [u8]> {
        all.iter().filter(move |(other, _)| *other == place).map(|(_, value)| *value)
    }
}

/// A host in lower case, without the trailing dot of a fully qualified name.
pub(super) fn canonical_host(host: &str) -> String {
    let mut canonical = host.to_ascii_lowercase();
    if let Some(name) = host_name(host).strip_suffix('.').filter(|name| !name.is_empty()) {
        canonical.remove(name.len());
    }
    canonical
}

/// A host without its port.
pub(crate) fn host_name(host: &str) -> &str {
    // An address of IPv6 has colons of its own, in brackets.
    let end = host.rfind(']').map_or(0, |end| end + 1);
    host[end..].find(':').map_or(host, |colon| &host[..end + colon])
}
