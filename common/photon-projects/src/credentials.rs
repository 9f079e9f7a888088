//! A service's credentials for the metadata store, for its own records and for shared ones.

use metadata_store::Credentials;
use photon_runtime::Context;

/// Returns this process's TLS credentials, which are empty on plaintext loopback.
pub fn credentials(context: &Context) -> Credentials {
    let Some(tls) = &context.tls else { return Credentials::default() };
    Credentials {
        ca_pem: Some(tls.ca_pem().to_vec()),
        identity_pem: Some((tls.cert_pem().to_vec(), tls.key_pem().to_vec())),
        ..Credentials::default()
    }
}
