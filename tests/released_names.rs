//! Every public item of the released commit `d7d1685`, by its path there. This file compiles only
//! while the crate still exports all of them.
#![expect(deprecated, unused_imports, reason = "the imports are the test")]

const _: () = {
    use paxosd::cli::{Exit, run};
};
const _: () = {
    use paxosd::cli::args::{
        Api, BackupArgs, BenchArgs, CertsArgs, CheckArgs, Cli, DevArgs, Format, FounderArgs,
        GatewayArgs, GetArgs, HealthArgs, ImportArgs, KeysArgs, KeysOrder, LockArgs, LogsArgs, May,
        MembersArgs, MembersOrder, Order, ReadArgs, RecoverArgs, RestoreArgs, RunArgs, SendArgs,
        StatusArgs, StatusFormat, TokenArgs, UnderArgs, Verb, WhyArgs, WhyFormat, Work,
    };
};
const _: () = {
    use paxosd::cli::endpoint::{Endpoint, EndpointError};
};
const _: () = {
    use paxosd::cli::manual::{CompletionsArgs, ManArgs};
};
const _: () = {
    use paxosd::config::{
        Acceptor, Api, Client, Cluster, Config, ConfigError, ConfigErrors, Election, Encoding, Env,
        Events, Followed, Gossip, Journal, Learner, Limits, Log, LogFormat, LogLevel, NodeConfig,
        NotText, Origin, Place, Proposer, Seed, Tls, TlsMode, check, environment, variable,
    };
};
const _: () = {
    use paxosd::etcd::{
        Code, Error, Frames, Member, Rpc, Saved, SavedError, Snapshot, event, fragments, frame,
        message_in, route_of, unframe, watch, weigh_json, weigh_txn,
    };
};
const _: () = {
    use paxosd::etcd::bolt::{BoltError, Database, Pair, Pairs, Reader};
};
const _: () = {
    use paxosd::etcd::messages::{
        AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, AuthStatusRequest,
        AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, CampaignRequest,
        CampaignResponse, CompactionRequest, CompactionResponse, Compare, CompareResult,
        CompareTarget, DefragmentRequest, DefragmentResponse, DeleteRangeRequest,
        DeleteRangeResponse, Event, EventType, FilterType, HashKVRequest, HashKVResponse,
        HashRequest, HashResponse, KeyValue, LeaderKey, LeaderRequest, LeaderResponse,
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
        LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, LockRequest, LockResponse,
        MemberInfo, MemberListRequest, MemberListResponse, ProclaimRequest, ProclaimResponse,
        PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, ResignRequest,
        ResignResponse, ResponseHeader, ResponseOp, SnapshotRequest, SnapshotResponse, SortOrder,
        SortTarget, StatusRequest, StatusResponse, StoredLease, TxnRequest, TxnResponse,
        UnlockRequest, UnlockResponse, WatchCancelRequest, WatchCreateRequest,
        WatchProgressRequest, WatchRequest, WatchResponse,
    };
};
const _: () = {
    use paxosd::gossip::{
        Address, Digest, DigestLine, Effect, Event, Fault, Gossip, GossipConfig, GossipError,
        GossipMessage, GossipReply, Host, HostError, Input, LeaderHint, METADATA_KEY_BYTES_MAX,
        METADATA_KEYS_MAX, METADATA_VALUE_BYTES_MAX, Member, NUMBER_MAX, NodeBody, NodeRecord,
        NodeStatus, NodesBody, Refusal, RefusalBody, Seed, State, Ticket, View, incarnation_at,
    };
};
const _: () = {
    use paxosd::http::{
        Address, Bearer, BindError, Body, BodyLimit, Caller, Certificates, ClientError,
        ClientLimits, ClusterId, Found, Guard, HttpClient, Missed, Needs, OfCluster, OtherCluster,
        Problem, Query, QuorumState, REFUSALS_MAX, Reply, Right, Router, Seldom, ServerLimits,
        Service, Stream, Tls, TlsMode, bind, bind_all, epoch_of, serve,
    };
};
const _: () = {
    use paxosd::http::access::{
        Bearer, Caller, Guard, Needs, NodeKeys, Right, SecretsError, Tokens,
    };
};
const _: () = {
    use paxosd::http::address::{Address, ParseAddressError};
};
const _: () = {
    use paxosd::http::body::{
        Body, BodyError, BodyLimit, BodySender, DISCARD_BYTES_MAX, JSON, NDJSON, check_json,
        discard, incomplete, is_ndjson, json, json_bytes, parse_json, pretty, read, read_json,
        with_ok, within_room,
    };
};
const _: () = {
    use paxosd::http::client::{ClientError, ClientLimits, HttpClient, Reply};
};
const _: () = {
    use paxosd::http::identity::{ClusterId, OfCluster, OtherCluster, epoch_of};
};
const _: () = {
    use paxosd::http::lines::{Line, Splitter, Text};
};
const _: () = {
    use paxosd::http::link::{
        BadFrame, Deliver, Identity, InboundConfig, InboundLinks, LinkEvent, LinkId, Links,
        LinksConfig, Listed, NodeNames, PATH, SendError, caller,
    };
};
const _: () = {
    use paxosd::http::listen::{BindError, bind, bind_all};
};
const _: () = {
    use paxosd::http::problem::{PROBLEM_JSON, Problem, QuorumState};
};
const _: () = {
    use paxosd::http::query::Query;
};
const _: () = {
    use paxosd::http::room::{Place, Room, hold};
};
const _: () = {
    use paxosd::http::routes::{Found, Missed, RouteError, Router};
};
const _: () = {
    use paxosd::http::server::{REFUSALS_MAX, ServerLimits, Service, serve};
};
const _: () = {
    use paxosd::http::sse::{
        Event, HEARTBEAT, HEARTBEAT_TEXT, Reader, TooLong, last_event_id, respond, stream,
        unbuffered,
    };
};
const _: () = {
    use paxosd::http::stream::{Socket, Stream};
};
const _: () = {
    use paxosd::http::tls::{
        Certificate, Certificates, OpenedPlain, Outdated, Pem, Secured, Tls, TlsError, TlsMode,
        why_refused,
    };
};
const _: () = {
    use paxosd::node::{Failure, Roles, Shared, TRIM_SLOTS, run};
};
const _: () = {
    use paxosd::node::acceptor::{
        AcceptorHandle, AcceptorInbox, AcceptorState, AcceptorStatus, Caller, Overloaded, Turn,
        start,
    };
};
const _: () = {
    use paxosd::node::acceptor::http;
};
const _: () = {
    use paxosd::node::access::{Access, Found, authorities, certificates, read};
};
const _: () = {
    use paxosd::node::clock::{Clock, Jumps, date_time, rfc3339};
};
const _: () = {
    use paxosd::node::failure::{Failure, PanicGuard};
};
const _: () = {
    use paxosd::node::gateway::{
        Call, Feed, GatewayHandle, NeverSent, Response, TaskStatus, TooManyInFlight, WriteReply,
        start,
    };
};
const _: () = {
    use paxosd::node::gateway::get_responses;
};
const _: () = {
    use paxosd::node::gateway::http::Write;
};
const _: () = {
    use paxosd::node::gossip::{Call, GossipHandle, Prepared, prepare, start, start_publishing};
};
const _: () = {
    use paxosd::node::inbox::{Inboxes, Input, Messages, Received, watch_links};
};
const _: () = {
    use paxosd::node::learner::{
        Asker, Call, Caller, Found, Known, LearnerHandle, Missing, Origin, Place, Plan, Room,
        Search, Start, Text, TooManyReads, Wanted, start,
    };
};
const _: () = {
    use paxosd::node::learner::http;
};
const _: () = {
    use paxosd::node::metrics::{Gauges, Metrics};
};
const _: () = {
    use paxosd::node::neighbours::Neighbours;
};
const _: () = {
    use paxosd::node::page::{file, index};
};
const _: () = {
    use paxosd::node::peers::{Directory, Peer, Peers};
};
const _: () = {
    use paxosd::node::proposer::{Call, ProposerHandle, start};
};
const _: () = {
    use paxosd::node::proposer::file::{Edits, start};
};
const _: () = {
    use paxosd::node::proposer::http;
};
const _: () = {
    use paxosd::node::reload;
};
const _: () = {
    use paxosd::node::ring::{Entry, Line, Ring, Sample};
};
const _: () = {
    use paxosd::node::run::{Roles, run};
};
const _: () = {
    use paxosd::node::serve::{App, Listeners, bind, start};
};
const _: () = {
    use paxosd::node::serve::files::raise_limit;
};
const _: () = {
    use paxosd::node::shared::Shared;
};
const _: () = {
    use paxosd::node::survey::{LiveCluster, Nodes};
};
const _: () = {
    use paxosd::node::tasks::Tasks;
};
const _: () = {
    use paxosd::node::telemetry::{LINES_DROPPED, LastLines, LogControl, init};
};
const _: () = {
    use paxosd::paxos;
};
const _: () = {
    use paxosd::paxos::acceptor::{Acceptor, AcceptorConfig, Answer, Reply, Request, Standing};
};
const _: () = {
    use paxosd::paxos::codec;
};
const _: () = {
    use paxosd::paxos::codec::command::{BatchBuilder, DecodeError, Encoded};
};
const _: () = {
    use paxosd::paxos::codec::frame::{FORMAT_VERSION, WireError, decode, encode};
};
const _: () = {
    use paxosd::paxos::codec::record::{Record, RecordError, Summary};
};
const _: () = {
    use paxosd::paxos::codec::snapshot::Snapshot;
};
const _: () = {
    use paxosd::paxos::durable::Durable;
};
const _: () = {
    use paxosd::paxos::event::{Description, Event, Names, StepDown};
};
const _: () = {
    use paxosd::paxos::gateway::{
        Answer, Effect, Gateway, GatewayConfig, GatewaySettings, GatewayStatus, InFlightError,
        Input,
    };
};
const _: () = {
    use paxosd::paxos::journal::{
        Extent, Frame, Generation, Journal, JournalError, Pending, Position, Recovery, SegmentInfo,
        Storage, StorageError, Torn, find_batch, read_batch,
    };
};
const _: () = {
    use paxosd::paxos::keys::{
        Answer, Attach, Compare, Content, Delete, DeleteAnswer, Entry, Event, Events, Found,
        FoundContent, Grant, Head, Key, KeyRange, LeaseId, LeaseStatus, Limits, Lookup, Op,
        OpAnswer, Put, Range, RangeAnswer, Refusal, Relation, Request, Sort, SortBy, Store, Target,
        Tick, Txn, TxnAnswer, Watch, Window, told_ttl,
    };
};
const _: () = {
    use paxosd::paxos::learner::{
        DueTick, Effect, Input, Learner, LearnerConfig, LearnerSettings, LearnerStatus, ReadToken,
    };
};
const _: () = {
    use paxosd::paxos::log::{Delivered, Delivery, Gap, Gaps, Log, Outcome, UnreadableSlot};
};
const _: () = {
    use paxosd::paxos::message::{
        Accepted, Envelope, Identity, JournalPressure, Message, Notice, Outbound, Page, Question,
        Reading, Refusal, RejectReason, SnapshotPart, Subject, Submission, ToAcceptor, ToGateway,
        ToLearner, ToProposer, ToWitness, Vote,
    };
};
const _: () = {
    use paxosd::paxos::proposer::{
        ChangeMembers, ChangeRefusal, ChangeStatus, Current, Effect, Input, Members, Peers,
        Proposer, ProposerConfig, ProposerSettings, ProposerStatus,
    };
};
const _: () = {
    use paxosd::paxos::store::{
        Checkpoint, Cut, Decoder, Entry, Files, Kept, Mark, Retention, Saving, Store, StoredEntry,
        Unreadable, ValueAt,
    };
};
const _: () = {
    use paxosd::paxos::witness::{Voter, Witness};
};
const _: () = {
    use paxosd::storage::{
        Backup, BackupError, Contents, Directory, DiskError, Identity, PartsLeft, Reader,
        RestoreError, Segments, Snapshot, Snapshots, Survivors, SurvivorsError, check_target,
        end_part, fill, read_checkpoint, restore, scan, skip, slots_part, snapshot_part,
    };
};
const _: () = {
    use paxosd::survey::{Cluster, Kind, Live, Plan, Source, Surveyor, Target, ailment};
};
const _: () = {
    use paxosd::survey::cluster::{
        Cluster, Finding, Latency, Leader, Node, Rates, Severity, VALUE_CHARS_MAX, Value, Votes,
    };
};
const _: () = {
    use paxosd::types::{
        AcceptorId, Ballot, Batch, BatchDigest, Bug, Command, CommandId, Epoch, EpochDigest,
        EpochError, EpochId, FormatVersion, IdempotencyKey, Incarnation, Index, Instant, LearnerId,
        LogLimits, Membership, NodeId, NodeIdError, Operation, ParseBallotError,
        ParseCommandIdError, ProposerId, Quorum, QuorumError, Relation, Revision, Role, RoleError,
        Sequence, SessionId, Slot, StorageId, Succession, Tally, ValueDigest, plant, planted,
    };
};
