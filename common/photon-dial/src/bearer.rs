//! The `authorization` header of a client whose token may be replaced.

use std::{io, path::Path, sync::Arc};

use tonic::metadata::{Ascii, MetadataValue, errors::InvalidMetadataValue};

use crate::{FollowedFile, followed::Registry};

type Header = MetadataValue<Ascii>;

static TOKEN_FILES: Registry<Header> = Registry::new();

/// Makes the clients that are later built with any value of this file send its current value.
///
/// After this call, the process must not build a client with a token that one of its callers presented,
/// because a replaced token would become the new one. It sets the header of such a request itself.
///
/// # Errors
/// If the file is unreadable or holds no token.
pub fn follow_token_file(path: &Path) -> io::Result<()> {
    TOKEN_FILES.follow(path, |bytes| {
        let token = str::from_utf8(bytes.trim_ascii()).ok().filter(|token| !token.is_empty());
        token.and_then(|token| header(token).ok()).ok_or_else(|| "it holds no token".to_owned())
    })
}

/// A client's bearer token. See [`follow_token_file`].
#[derive(Debug, Clone)]
pub struct Bearer {
    initial: Header,
    file: Option<Arc<FollowedFile<Header>>>,
}

impl Bearer {
    /// Creates the header for a token.
    ///
    /// # Errors
    /// If the token has characters that a header cannot carry.
    pub fn new(token: &str) -> Result<Self, InvalidMetadataValue> {
        let initial = header(token)?;
        let file = TOKEN_FILES.find(|file| file.has_held(|value| *value == initial));
        Ok(Self { initial, file })
    }

    /// Returns the `authorization` header for the next request.
    pub fn header(&self) -> MetadataValue<Ascii> {
        match &self.file {
            Some(file) => Header::clone(&file.current()),
            None => self.initial.clone(),
        }
    }
}

fn header(token: &str) -> Result<Header, InvalidMetadataValue> {
    let mut value = Header::try_from(format!("Bearer {token}"))?;
    value.set_sensitive(true);
    Ok(value)
}
