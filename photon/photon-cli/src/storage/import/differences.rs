//! Reports what the clients of MinIO will find different. It has defaults that no bucket setting shows.

use lightningstor_client::S3;

use super::{route::Route, settings::PUBLIC_ACCESS};

/// Returns the differences of the imported buckets, with the command that ends them.
pub(super) async fn describe(routes: &[Route], from: &S3, to: &S3) -> Option<String> {
    let mut allows_any_origin = false;
    for route in routes {
        if matches!(from.setting(&route.source, "cors").await, Ok(None)) {
            allows_any_origin = from.allows_any_origin(&route.source).await;
            break;
        }
    }
    // A proxy may hide the name, but other services refuse an origin that no rule allows.
    let server = from.server_name(&routes.first()?.source).await.unwrap_or_default();
    if !allows_any_origin && !server.starts_with("MinIO") {
        return None;
    }
    let mut buckets = Vec::new();
    for Route { destination, .. } in routes {
        let Ok(block) = to.setting(destination, PUBLIC_ACCESS).await else { continue };
        let is_as_minio = block.is_some_and(|block| {
            block.contains("<BlockPublicAcls>false") && block.contains("<BlockPublicPolicy>false")
        });
        let lacks_cors = allows_any_origin && matches!(to.setting(destination, "cors").await, Ok(None));
        if !is_as_minio || lacks_cors {
            buckets.push(destination.as_str());
        }
    }
    (!buckets.is_empty()).then(|| render(&buckets, allows_any_origin))
}

fn render(buckets: &[&str], allows_any_origin: bool) -> String {
    let (browsers, option) = match allows_any_origin {
        true => ("from any origin", " --any-origin"),
        false => ("from the origins in its own configuration; give each bucket a rule for them", ""),
    };
    let buckets = buckets.join(" ");
    format!(
        "The source's clients will find these differences:\n\
         - Browsers are refused without a CORS rule. The source accepts them {browsers}.\n\
         - Uploads with an ACL, such as public-read, are refused. The source ignores the ACL.\n\
         - Public policies, as from `mc anonymous set`, are refused in private and in new buckets.\n\
         - The source's access keys are unknown; `photon storage key import ID --secret-key-file FILE` adds one.\n\
         This accepts such requests, and makes no object public:\n  \
         photon storage policy minio {buckets} --new-buckets{option}"
    )
}
