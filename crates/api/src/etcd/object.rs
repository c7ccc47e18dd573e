//! Reads a request that the guard has refused, so that the audit trail can name its object.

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

/// A longer or slower request gets a line without an object.
const LIMIT: BodyLimit = BodyLimit {
    name: "a refused request",
    bytes_max: 64 << 10,
    read_timeout: Duration::from_secs(1),
};

/// The user, role or keys that `request` is about.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other calls name no single object")]
pub(crate) async fn object_in(rpc: Rpc, request: &mut Request<Incoming>) -> Option<String> {
    let object: fn(Format, &Bytes) -> Result<String, Error> = match rpc {
        Rpc::Put => |it, body| it.read(body).map(|it: PutRequest| quoted(&it.key)),
        Rpc::Range => |it, body| it.read(body).map(|it: RangeRequest| keys(it.key, it.range_end)),
        Rpc::DeleteRange => {
            |it, body| it.read(body).map(|it: DeleteRangeRequest| keys(it.key, it.range_end))
        }
        Rpc::UserAdd | Rpc::UserDelete | Rpc::UserChangePassword | Rpc::UserRevokeRole => {
            |it, body| it.read(body).map(|it: NameRequest| named("user", &it.name))
        }
        Rpc::UserGrantRole => {
            |it, body| it.read(body).map(|it: GrantRoleRequest| named("user", &it.user))
        }
        Rpc::RoleAdd | Rpc::RoleGrantPermission => {
            |it, body| it.read(body).map(|it: NameRequest| named("role", &it.name))
        }
        Rpc::RoleDelete | Rpc::RoleRevokePermission => {
            |it, body| it.read(body).map(|it: RoleRequest| named("role", &it.role))
        }
        _ => return None,
    };
    let format = Format::of(request.headers());
    let body = match format {
        Format::Json => read(request, &LIMIT).await.ok()?,
        Format::Grpc => {
            let body = grpc::read(request.body_mut(), &LIMIT).await.ok()?;
            Packed::first_in(body, LIMIT.bytes_max).ok()?.unpack().ok()?
        }
    };
    object(format, &body).ok()
}

pub(super) fn named(kind: &str, name: &str) -> String {
    format!("{kind} {}", quoted(name.as_bytes()))
}

fn keys(key: Bytes, end: Bytes) -> String {
    range_of(&KeyRange::new(key, end))
}
