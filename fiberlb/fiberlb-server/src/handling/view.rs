//! A view of a request for rule matching. It is parsed once, however many rules there are.

use super::{identity::Identity, rule::ReferencedNames};
use crate::cookies;

/// The parts of a request that rules refer to.
#[derive(Debug, Clone)]
pub(super) struct View<'a> {
    /// The host in lower case, with the port if the client sent one.
    pub(super) host: String,
    /// The path, without the query.
    pub(super) path: &'a str,
    /// Header values, each with the index of its name in [`ReferencedNames`].
    pub(super) headers: Vec<(usize, &'a [u8])>,
    /// Cookie values, each with the index of its name in [`ReferencedNames`].
    pub(super) cookies: Vec<(usize, &'a [u8])>,
    /// The client's certificate details.
    pub(super) identity: &'a Identity,
}

impl<'a> View<'a> {
    pub(super) fn new(
        host: &str,
        target: &'a str,
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
        names: &ReferencedNames,
        identity: &'a Identity,
    ) -> Self {
        let path = target.split_once('?').map_or(target, |(path, _query)| path);
        let host = canonical_host(host);
        let mut view = Self { host, path, headers: Vec::new(), cookies: Vec::new(), identity };
        if names.headers.is_empty() && names.cookies.is_empty() {
            return view;
        }
        for (name, value) in headers {
            if let Some(index) =
                names.headers.iter().position(|referenced| referenced.eq_ignore_ascii_case(name))
            {
                view.headers.push((index, value));
            }
            if !names.cookies.is_empty() && name.eq_ignore_ascii_case("cookie") {
                let index_of =
                    |name: &[u8]| names.cookies.iter().position(|referenced| referenced.as_bytes() == name);
                let cookies = cookies::parse_cookie_header(value);
                view.cookies.extend(cookies.filter_map(|(name, value)| Some((index_of(name)?, value))));
            }
        }
        view
    }

    pub(super) fn host_name(&self) -> &str {
        host_name(&self.host)
    }

    /// Returns the file extension of the last path segment.
    pub(super) fn file_type(&self) -> Option<&'a str> {
        let (_, name) = self.path.rsplit_once('/')?;
        name.rsplit_once('.').map(|(_, file_type)| file_type)
    }

    /// Returns the values of the header or cookie whose name has this index.
    pub(super) fn values(entries: &[(usize, &'a [u8])], index: usize) -> impl Iterator<Item = &'a [u8]> {
        entries.iter().filter(move |(other, _)| *other == index).map(|(_, value)| *value)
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
    // An IPv6 literal has colons inside its brackets.
    let end = host.rfind(']').map_or(0, |end| end + 1);
    host[end..].find(':').map_or(host, |colon| &host[..end + colon])
}
