//! Reads the body of a refused request, so that the audit trail can name the user, role or keys
//! that the request was about.

use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use paxosd_core::kv::KeyRange;
use paxosd_etcd::auth::{GrantRoleRequest, NameRequest, RoleRequest};
use paxosd_etcd::messages::{DeleteRangeRequest, PutRequest, RangeRequest};
use paxosd_etcd::{Error, Packed, Rpc};
use paxosd_http::body::read;
use paxosd_http::{BodyLimit, grpc};
use paxosd_node::audit::{quoted, range_of};

use super::Format;

/// The limits for reading a refused request. A longer or slower request is audited without an
/// object.
const REFUSED_BODY_LIMIT: BodyLimit = BodyLimit {
    name: "a refused request",
    bytes_max: 64 << 10,
    read_timeout: Duration::from_secs(1),
};

/// Returns the user, role or keys that `request` is about, formatted for the audit trail. Returns
/// `None` if the call has no single object, or its body cannot be read.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other calls name no single object")]
pub(crate) async fn audit_object_in_body(
    rpc: Rpc,
    request: &mut Request<Incoming>,
) -> Option<String> {
    let object: fn(Format, &Bytes) -> Result<String, Error> = match rpc {
        Rpc::Put => |format, body| format.read(body).map(|put: PutRequest| quoted(&put.key)),
        Rpc::Range => |format, body| {
            format
                .read(body)
                .map(|range: RangeRequest| describe_key_range(range.key, range.range_end))
        },
        Rpc::DeleteRange => |format, body| {
            format
                .read(body)
                .map(|range: DeleteRangeRequest| describe_key_range(range.key, range.range_end))
        },
        Rpc::UserAdd | Rpc::UserDelete | Rpc::UserChangePassword | Rpc::UserRevokeRole => {
            |format, body| {
                format.read(body).map(|user: NameRequest| describe_user_or_role("user", &user.name))
            }
        }
        Rpc::UserGrantRole => |format, body| {
            format
                .read(body)
                .map(|grant: GrantRoleRequest| describe_user_or_role("user", &grant.user))
        },
        Rpc::RoleAdd | Rpc::RoleGrantPermission => |format, body| {
            format.read(body).map(|role: NameRequest| describe_user_or_role("role", &role.name))
        },
        Rpc::RoleDelete | Rpc::RoleRevokePermission => |format, body| {
            format
                .read(body)
                .map(|request: RoleRequest| describe_user_or_role("role", &request.role))
        },
        _ => return None,
    };
    let format = Format::of(request.headers());
    let body = match format {
        Format::Json => read(request, &REFUSED_BODY_LIMIT).await.ok()?,
        Format::Grpc => {
            let body = grpc::read(request.body_mut(), &REFUSED_BODY_LIMIT).await.ok()?;
            Packed::first_in(body, REFUSED_BODY_LIMIT.bytes_max).ok()?.unpack().ok()?
        }
    };
    object(format, &body).ok()
}

/// Formats a user or role for the audit trail. `kind` is `user` or `role`.
pub(super) fn describe_user_or_role(kind: &str, name: &str) -> String {
    format!("{kind} {}", quoted(name.as_bytes()))
}

fn describe_key_range(key: Bytes, end: Bytes) -> String {
    range_of(&KeyRange::new(key, end))
}
