//! Request rejections, with etcd's exact messages and codes, which clients compare.

use std::borrow::Cow;

use crate::internal::Refused;

/// The gRPC status codes that etcd uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
pub enum Code {
    /// The request is invalid regardless of the store's state.
    InvalidArgument = 3,
    /// The named resource does not exist.
    NotFound = 5,
    /// The user lacks permission.
    PermissionDenied = 7,
    /// A limit has been reached.
    ResourceExhausted = 8,
    /// The store's state does not allow the operation.
    FailedPrecondition = 9,
    /// A revision or TTL is out of range.
    OutOfRange = 11,
    /// The cluster cannot serve the request right now.
    Unavailable = 14,
    /// Replicas have diverged.
    DataLoss = 15,
    /// The auth token is invalid.
    Unauthenticated = 16,
}

/// An etcd error: a status code and its exact message. A command that the store rejects changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The gRPC status code.
    pub code: i32,
    /// etcd's error message.
    pub message: Cow<'static, str>,
}

impl Refusal {
    const fn new(code: Code, message: &'static str) -> Self {
        Self { code: code as i32, message: Cow::Borrowed(message) }
    }
}

impl From<Refused> for Refusal {
    fn from(refused: Refused) -> Self {
        Self { code: refused.code, message: refused.message.into() }
    }
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self { code: refusal.code, message: refusal.message.into_owned() }
    }
}

macro_rules! refusals {
    ($($name:ident $code:ident $message:literal;)*) => {
        $(
            #[doc = concat!("`", $message, "`")]
            pub const $name: Refusal = Refusal::new(Code::$code, $message);
        )*
    };
}

refusals! {
    EMPTY_KEY InvalidArgument "etcdserver: key is not provided";
    KEY_NOT_FOUND InvalidArgument "etcdserver: key not found";
    VALUE_PROVIDED InvalidArgument "etcdserver: value is provided";
    LEASE_PROVIDED InvalidArgument "etcdserver: lease is provided";
    TOO_MANY_OPS InvalidArgument "etcdserver: too many operations in txn request";
    DUPLICATE_KEY InvalidArgument "etcdserver: duplicate key given in txn request";
    INVALID_SORT_OPTION InvalidArgument "etcdserver: invalid sort option";
    COMPACTED OutOfRange "etcdserver: mvcc: required revision has been compacted";
    FUTURE_REVISION OutOfRange "etcdserver: mvcc: required revision is a future revision";
    NO_SPACE ResourceExhausted "etcdserver: mvcc: database space exceeded";
    REQUEST_TOO_LARGE InvalidArgument "etcdserver: request is too large";
    TOO_MANY_REQUESTS ResourceExhausted "etcdserver: too many requests";
    LEASE_NOT_FOUND NotFound "etcdserver: requested lease not found";
    LEASE_EXISTS FailedPrecondition "etcdserver: lease already exists";
    LEASE_TTL_TOO_LARGE OutOfRange "etcdserver: too large lease TTL";
    MEMBER_NOT_FOUND NotFound "etcdserver: member not found";
    CORRUPT DataLoss "etcdserver: corrupt cluster";
    ROOT_USER_MISSING FailedPrecondition "etcdserver: root user does not exist";
    ROOT_ROLE_MISSING FailedPrecondition "etcdserver: root user does not have root role";
    USER_EXISTS FailedPrecondition "etcdserver: user name already exists";
    USER_EMPTY InvalidArgument "etcdserver: user name is empty";
    USER_NOT_FOUND FailedPrecondition "etcdserver: user name not found";
    ROLE_EXISTS FailedPrecondition "etcdserver: role name already exists";
    ROLE_NOT_FOUND FailedPrecondition "etcdserver: role name not found";
    ROLE_EMPTY InvalidArgument "etcdserver: role name is empty";
    ROLE_NOT_GRANTED FailedPrecondition "etcdserver: role is not granted to the user";
    AUTH_FAILED InvalidArgument "etcdserver: authentication failed, invalid user ID or password";
    AUTH_NOT_ENABLED FailedPrecondition "etcdserver: authentication is not enabled";
    AUTH_OLD_REVISION InvalidArgument "etcdserver: revision of auth store is old";
    INVALID_AUTH_TOKEN Unauthenticated "etcdserver: invalid auth token";
    INVALID_AUTH_MANAGEMENT InvalidArgument "etcdserver: invalid auth management";
    PERMISSION_DENIED PermissionDenied "etcdserver: permission denied";
    PERMISSION_NOT_GIVEN InvalidArgument "etcdserver: permission not given";
    PERMISSION_NOT_GRANTED FailedPrecondition "etcdserver: permission is not granted to the role";
    MOVED FailedPrecondition "chainfire: what is beside this key has moved to another store";
    TOO_MANY_GATES ResourceExhausted "chainfire: too much has moved to other stores";
    NO_LEADER Unavailable "etcdserver: no leader";
    TIMEOUT Unavailable "etcdserver: request timed out";
    STOPPED Unavailable "etcdserver: server stopped";
}
