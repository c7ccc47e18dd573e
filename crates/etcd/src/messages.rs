//! The messages of etcd v3. Field names and tags match etcd's own protobuf definitions.

#![allow(missing_docs, reason = "etcd's documentation describes its fields")]
#![allow(non_snake_case, reason = "some of etcd's names are written so")]

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, int32, skip_field};
use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Unexpected, Visitor};
use serde::ser::{Serialize, SerializeMap as _, Serializer};

use super::field::{self, Field, FromJson, Json, NestedMessage};
use super::schema::{enumerations, messages};

messages! {
    /// The header of every response: the responding server, and the store's revision at that time.
    ResponseHeader {
        1 cluster_id: u64, 2 member_id: u64, 3 revision: i64, 4 raft_term: u64, 5 leader_id: u64
    }

    /// A key with one of its versions.
    KeyValue {
        1 key: Bytes, 2 create_revision: i64, 3 mod_revision: i64, 4 version: i64, 5 value: Bytes,
        6 lease: i64,
    }

    /// Reads keys.
    RangeRequest {
        1 key: Bytes, 2 range_end: Bytes, 3 limit: i64, 4 revision: i64, 5 sort_order: SortOrder,
        6 sort_target: SortTarget, 7 serializable: bool, 8 keys_only: bool, 9 count_only: bool,
        10 min_mod_revision: i64, 11 max_mod_revision: i64, 12 min_create_revision: i64,
        13 max_create_revision: i64,
    }
    RangeResponse {
        1 header: Option<ResponseHeader>, 2 kvs: Vec<KeyValue>, 3 more: bool, 4 count: i64,
    }
    RangeStreamResponse { 1 range_response: Option<RangeResponse> }

    /// Writes a key.
    PutRequest {
        1 key: Bytes, 2 value: Bytes, 3 lease: i64, 4 prev_kv: bool, 5 ignore_value: bool,
        6 ignore_lease: bool,
    }
    PutResponse { 1 header: Option<ResponseHeader>, 2 prev_kv: Option<KeyValue> }

    /// Deletes keys.
    DeleteRangeRequest { 1 key: Bytes, 2 range_end: Bytes, 3 prev_kv: bool }
    DeleteRangeResponse {
        1 header: Option<ResponseHeader>, 2 deleted: i64, 3 prev_kvs: Vec<KeyValue>,
    }

    /// One operation of a transaction. Exactly one of the fields is set.
    RequestOp {
        1 request_range: Option<RangeRequest>, 2 request_put: Option<PutRequest>,
        3 request_delete_range: Option<DeleteRangeRequest>, 4 request_txn: Option<TxnRequest>,
    }
    ResponseOp {
        1 response_range: Option<RangeResponse>, 2 response_put: Option<PutResponse>,
        3 response_delete_range: Option<DeleteRangeResponse>, 4 response_txn: Option<TxnResponse>,
    }

    /// A condition on keys. One of the fields from `version` to `lease` is set.
    Compare {
        1 result: CompareResult, 2 target: CompareTarget, 3 key: Bytes, 4 version: Option<i64>,
        5 create_revision: Option<i64>, 6 mod_revision: Option<i64>, 7 value: Option<Bytes>,
        8 lease: Option<i64>, 64 range_end: Bytes,
    }

    /// Applies `success` if everything in `compare` holds, else `failure`.
    TxnRequest { 1 compare: Vec<Compare>, 2 success: Vec<RequestOp>, 3 failure: Vec<RequestOp> }
    TxnResponse {
        1 header: Option<ResponseHeader>, 2 succeeded: bool, 3 responses: Vec<ResponseOp>,
    }

    /// Discards the history before a revision.
    CompactionRequest { 1 revision: i64, 2 physical: bool }
    CompactionResponse { 1 header: Option<ResponseHeader> }

    /// A request on a watch stream. Exactly one of the fields is set.
    WatchRequest {
        1 create_request: Option<WatchCreateRequest>, 2 cancel_request: Option<WatchCancelRequest>,
        3 progress_request: Option<WatchProgressRequest>,
    }
    WatchCreateRequest {
        1 key: Bytes, 2 range_end: Bytes, 3 start_revision: i64, 4 progress_notify: bool,
        5 filters: Vec<FilterType>, 6 prev_kv: bool, 7 watch_id: i64, 8 fragment: bool,
    }
    WatchCancelRequest { 1 watch_id: i64 }
    WatchProgressRequest {}
    WatchResponse {
        1 header: Option<ResponseHeader>, 2 watch_id: i64, 3 created: bool, 4 canceled: bool,
        5 compact_revision: i64, 6 cancel_reason: String, 7 fragment: bool, 11 events: Vec<Event>,
    }
    Event { 1 r#type: EventType, 2 kv: Option<KeyValue>, 3 prev_kv: Option<KeyValue> }

    LeaseGrantRequest { 1 TTL: i64, 2 ID: i64 }
    LeaseGrantResponse { 1 header: Option<ResponseHeader>, 2 ID: i64, 3 TTL: i64, 4 error: String }
    LeaseRevokeRequest { 1 ID: i64 }
    LeaseRevokeResponse { 1 header: Option<ResponseHeader> }
    LeaseKeepAliveRequest { 1 ID: i64 }
    LeaseKeepAliveResponse { 1 header: Option<ResponseHeader>, 2 ID: i64, 3 TTL: i64 }
    LeaseTimeToLiveRequest { 1 ID: i64, 2 keys: bool }
    LeaseTimeToLiveResponse {
        1 header: Option<ResponseHeader>, 2 ID: i64, 3 TTL: i64, 4 grantedTTL: i64,
        5 keys: Vec<Bytes>,
    }
    LeaseLeasesRequest {}
    LeaseLeasesResponse { 1 header: Option<ResponseHeader>, 2 leases: Vec<LeaseStatus> }
    LeaseStatus { 1 ID: i64 }

    MemberListRequest { 1 linearizable: bool }
    MemberListResponse { 1 header: Option<ResponseHeader>, 2 members: Vec<MemberInfo> }
    MemberAddRequest { 1 peerURLs: Vec<String>, 2 isLearner: bool }
    MemberAddResponse {
        1 header: Option<ResponseHeader>, 2 member: Option<MemberInfo>, 3 members: Vec<MemberInfo>,
    }
    /// Removes or promotes a member. The response has the fields of [`MemberListResponse`].
    MemberIdRequest { 1 ID: u64 }
    MemberUpdateRequest { 1 ID: u64, 2 peerURLs: Vec<String> }
    /// Called `Member` by etcd.
    MemberInfo {
        1 ID: u64, 2 name: String, 3 peerURLs: Vec<String>, 4 clientURLs: Vec<String>,
        5 isLearner: bool,
    }

    StatusRequest {}
    StatusResponse {
        1 header: Option<ResponseHeader>, 2 version: String, 3 dbSize: i64, 4 leader: u64,
        5 raftIndex: u64, 6 raftTerm: u64, 7 raftAppliedIndex: u64, 8 errors: Vec<String>,
        9 dbSizeInUse: i64, 10 isLearner: bool, 11 storageVersion: String, 12 dbSizeQuota: i64,
    }
    MoveLeaderRequest { 1 targetID: u64 }
    MoveLeaderResponse { 1 header: Option<ResponseHeader> }
    AlarmRequest { 1 action: AlarmAction, 2 memberID: u64, 3 alarm: AlarmType }
    AlarmResponse { 1 header: Option<ResponseHeader>, 2 alarms: Vec<AlarmMember> }
    AlarmMember { 1 memberID: u64, 2 alarm: AlarmType }
    DefragmentRequest {}
    DefragmentResponse { 1 header: Option<ResponseHeader> }
    HashKVRequest { 1 revision: i64 }
    HashKVResponse {
        1 header: Option<ResponseHeader>, 2 hash: u32, 3 compact_revision: i64,
        4 hash_revision: i64,
    }

    HashRequest {}
    HashResponse { 1 header: Option<ResponseHeader>, 2 hash: u32 }
    SnapshotRequest {}
    /// One chunk of the snapshot file.
    SnapshotResponse {
        1 header: Option<ResponseHeader>, 2 remaining_bytes: u64, 3 blob: Bytes, 4 version: String,
    }
    /// A lease as a snapshot file stores it.
    StoredLease { 1 ID: i64, 2 TTL: i64, 3 RemainingTTL: i64 }

    AuthenticateRequest { 1 name: String, 2 password: String }
    AuthenticateResponse { 1 header: Option<ResponseHeader>, 2 token: String }
    AuthStatusRequest {}
    AuthStatusResponse { 1 header: Option<ResponseHeader>, 2 enabled: bool, 3 authRevision: u64 }

    LockRequest { 1 name: Bytes, 2 lease: i64 }
    LockResponse { 1 header: Option<ResponseHeader>, 2 key: Bytes }
    UnlockRequest { 1 key: Bytes }
    UnlockResponse { 1 header: Option<ResponseHeader> }

    CampaignRequest { 1 name: Bytes, 2 lease: i64, 3 value: Bytes }
    CampaignResponse { 1 header: Option<ResponseHeader>, 2 leader: Option<LeaderKey> }
    LeaderKey { 1 name: Bytes, 2 key: Bytes, 3 rev: i64, 4 lease: i64 }
    LeaderRequest { 1 name: Bytes }
    LeaderResponse { 1 header: Option<ResponseHeader>, 2 kv: Option<KeyValue> }
    ProclaimRequest { 1 leader: Option<LeaderKey>, 2 value: Bytes }
    ProclaimResponse { 1 header: Option<ResponseHeader> }
    ResignRequest { 1 leader: Option<LeaderKey> }
    ResignResponse { 1 header: Option<ResponseHeader> }

    /// The request of gRPC's standard health service. An empty `service` means the whole server.
    HealthCheckRequest { 1 service: String }
    HealthCheckResponse { 1 status: ServingStatus }
}

enumerations! {
    SortOrder { 0 None "NONE", 1 Ascend "ASCEND", 2 Descend "DESCEND" }
    SortTarget { 0 Key "KEY", 1 Version "VERSION", 2 Create "CREATE", 3 Mod "MOD", 4 Value "VALUE" }
    CompareResult { 0 Equal "EQUAL", 1 Greater "GREATER", 2 Less "LESS", 3 NotEqual "NOT_EQUAL" }
    CompareTarget {
        0 Version "VERSION", 1 Create "CREATE", 2 Mod "MOD", 3 Value "VALUE", 4 Lease "LEASE",
    }
    FilterType { 0 NoPut "NOPUT", 1 NoDelete "NODELETE" }
    EventType { 0 Put "PUT", 1 Delete "DELETE" }
    AlarmAction { 0 Get "GET", 1 Activate "ACTIVATE", 2 Deactivate "DEACTIVATE" }
    AlarmType { 0 None "NONE", 1 NoSpace "NOSPACE", 2 Corrupt "CORRUPT" }
    ServingStatus {
        0 Unknown "UNKNOWN", 1 Serving "SERVING", 2 NotServing "NOT_SERVING",
        3 ServiceUnknown "SERVICE_UNKNOWN",
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn json_is_read_in_every_form_that_clients_write() {
        let expected = RangeRequest {
            key: Bytes::from_static(b"\xff\xfe?"),
            limit: 5,
            sort_order: SortOrder::Descend,
            sort_target: SortTarget::Mod,
            serializable: true,
            ..RangeRequest::default()
        };
        for written in [
            json!({
                "key": "//4/", "limit": "5", "sort_order": "DESCEND", "sort_target": "MOD",
                "serializable": true,
            }),
            json!({
                "key": "__4_", "limit": 5, "sortOrder": 2, "sortTarget": 3, "serializable": true,
                "revision": null, "range_end": null, "unknown": [{}],
            }),
        ] {
            assert_eq!(serde_json::from_value::<RangeRequest>(written).unwrap(), expected);
        }
        for wrong in [
            json!({ "key": 5 }),
            json!({ "key": "!" }),
            json!({ "limit": "x" }),
            json!({ "sort_order": "UP" }),
            json!([]),
        ] {
            assert!(serde_json::from_value::<RangeRequest>(wrong.clone()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_whole_number_may_have_a_fraction_or_an_exponent_and_stays_exact() {
        let limit = |text: &str| {
            let request = serde_json::from_str::<RangeRequest>(&format!(r#"{{"limit": {text} }}"#));
            request.ok().map(|it| it.limit)
        };
        for (text, number) in [
            ("30.0", 30),
            ("1e2", 100),
            ("-1.5E+1", -15),
            ("1200e-2", 12),
            ("-0.0", 0),
            ("0e999", 0),
            ("9007199254740993.0", 9_007_199_254_740_993),
            ("-9.223372036854775808e18", i64::MIN),
        ] {
            assert_eq!([limit(text), limit(&format!(r#""{text}""#))], [Some(number); 2], "{text}");
        }
        assert_eq!(limit(r#""\u0037""#), Some(7));
        for wrong in ["1.5", "1e-1", "1e19", "1e99999999999", "30.00000000000000001", "true", "[1]"]
        {
            assert_eq!(limit(wrong), None, "{wrong}");
        }
        for wrong in ["", ".", "e1", "1e", "-", "--1.0", "1.-0", "NaN", "null", "1 "] {
            assert_eq!(limit(&format!(r#""{wrong}""#)), None, "{wrong}");
        }
        let range: RangeRequest = serde_json::from_str(r#"{"sort_order": 2.0}"#).unwrap();
        assert_eq!(range.sort_order, SortOrder::Descend);
        let hash: HashResponse = serde_json::from_str(r#"{"hash": "1e1"}"#).unwrap();
        assert_eq!(hash.hash, 10);
    }

    #[test]
    fn base64_may_have_line_breaks_and_bits_that_are_left_over() {
        for key in ["Zm9vYg==\n", "Zm9v\r\nYg==\r\n", "\nZm\n9vYg=\n=", "Zm9vYh=="] {
            let request: RangeRequest = serde_json::from_value(json!({ "key": key })).unwrap();
            assert_eq!(request.key, "foob", "{key}");
        }
    }

    #[test]
    fn json_leaves_out_what_is_zero() {
        let kv = KeyValue { key: Bytes::from_static(b"a"), version: 1, ..KeyValue::default() };
        let response = WatchResponse {
            header: Some(ResponseHeader { cluster_id: u64::MAX, ..ResponseHeader::default() }),
            watch_id: -1,
            events: vec![
                Event { kv: Some(kv), ..Event::default() },
                Event { r#type: EventType::Delete, ..Event::default() },
            ],
            ..WatchResponse::default()
        };
        let expected = json!({
            "header": { "cluster_id": "18446744073709551615" },
            "watch_id": "-1",
            "events": [{ "kv": { "key": "YQ==", "version": "1" } }, { "type": "DELETE" }],
        });
        assert_eq!(serde_json::to_value(&response).unwrap(), expected);
        assert_eq!(serde_json::from_value::<WatchResponse>(expected).unwrap(), response);
        assert_eq!(WatchResponse::decode(&*response.encode_to_vec()).unwrap(), response);
    }

    #[test]
    fn protobuf_has_the_bytes_that_etcd_writes() {
        let compare = Compare {
            result: CompareResult::NotEqual,
            target: CompareTarget::Mod,
            key: Bytes::from_static(b"a"),
            mod_revision: Some(0),
            range_end: Bytes::from_static(b"b"),
            ..Compare::default()
        };
        // A condition on the revision 0 is encoded, unlike other fields that are zero.
        let bytes = [8, 3, 16, 2, 26, 1, b'a', 48, 0, 130, 4, 1, b'b'];
        assert_eq!(compare.encode_to_vec(), bytes);
        assert_eq!(compare.encoded_len(), bytes.len());
        assert_eq!(Compare::decode(&bytes[..]).unwrap(), compare);
        // Filters come as a packed list, or one by one.
        let filters = vec![FilterType::NoPut, FilterType::NoDelete, FilterType::Other(7)];
        let request = WatchCreateRequest { filters, ..WatchCreateRequest::default() };
        for bytes in [&[42, 3, 0, 1, 7][..], &[40, 0, 40, 1, 40, 7]] {
            assert_eq!(WatchCreateRequest::decode(bytes).unwrap(), request);
        }
    }
}
