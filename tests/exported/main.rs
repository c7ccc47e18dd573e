//! Every public item of the released commit `a5c74631`, by its path there. This file
//! compiles only while all of them are exported. `check.py --write` writes it.
#![expect(deprecated, unused_imports, reason = "the imports are the test")]

const _: () = {
    use paxosd::api::{App, Listeners, OtherRoles, bind, start};
};
const _: () = {
    use paxosd::api::admin::{LiveCluster, Nodes};
};
const _: () = {
    use paxosd::api::files::raise_limit;
};
const _: () = {
    use paxosd::api::list::Write;
};
const _: () = {
    use paxosd::api::page::{file, index};
};
const _: () = {
    use paxosd::backup::{
        Backup, BackupError, Contents, Continuation, LoadError, end_part, is_backup, load, skip,
        slots_part, snapshot_part, values_part,
    };
};
const _: () = {
    use paxosd::backup::archive::{
        ArchiveError, Archiver, Base, Bucket, Catalog, Chain, Extract, Head, Learners,
        OBJECT_BYTES, Round, Span, StoredLog, Target, Tip, discard, expire,
    };
};
const _: () = {
    use paxosd::budget::{Budgets, MemoryBudget, OwnedPermit, PerNode, Permit, hold};
};
const _: () = {
    use paxosd::cli::{Exit, run};
};
const _: () = {
    use paxosd::cli::args::{
        Api, ArchiveArgs, BackupArgs, BenchArgs, CertsArgs, CheckArgs, Cli, DevArgs, DiffArgs,
        EtcdArgs, EventsArgs, Format, FounderArgs, GatewayArgs, GetArgs, HealthArgs, HistoryArgs,
        ImportArgs, InitArgs, KeysArgs, KeysCommand, KeysOrder, LeaseArgs, LeasesArgs,
        LeasesCommand, LeasesOrder, LockArgs, LockChildArgs, LogsArgs, ManifestsArgs, May,
        MembersArgs, MembersCommand, MembersOrder, MomentArgs, Order, OverviewArgs, ReadArgs,
        RecoverArgs, RestoreArgs, RunArgs, ScrubArgs, SendArgs, StatusArgs, StatusFormat,
        TokenArgs, TxnArgs, UnderArgs, UrlArgs, UsersArgs, Verb, WhyArgs, WhyFormat, Work,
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
        Acceptor, Api, Backup, Callers, Client, Cluster, Config, ConfigError, ConfigErrors,
        Election, Encoding, Entrance, Env, Etcd, Events, Followed, Gossip, Journal, Keys, Learner,
        Limits, Location, Log, LogFormat, LogLevel, MachineConfig, NodeConfig, NotText, Origin,
        Place, Proposer, Seed, Tls, TlsMode, Txn, check, environment, variable,
    };
};
const _: () = {
    use paxosd::daemon::run;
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
    use paxosd::etcd::events::{Base64Writer, WatchWriter, encoded_len};
};
const _: () = {
    use paxosd::etcd::messages::{
        AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, AuthStatusRequest,
        AuthStatusResponse, AuthenticateRequest, AuthenticateResponse, CampaignRequest,
        CampaignResponse, CompactionRequest, CompactionResponse, Compare, CompareResult,
        CompareTarget, DefragmentRequest, DefragmentResponse, DeleteRangeRequest,
        DeleteRangeResponse, Event, EventType, FilterType, HashKVRequest, HashKVResponse,
        HashRequest, HashResponse, HealthCheckRequest, HealthCheckResponse, KeyValue, LeaderKey,
        LeaderRequest, LeaderResponse, LeaseGrantRequest, LeaseGrantResponse,
        LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse,
        LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
        LeaseTimeToLiveResponse, LockRequest, LockResponse, MemberAddRequest, MemberAddResponse,
        MemberIdRequest, MemberInfo, MemberListRequest, MemberListResponse, MemberUpdateRequest,
        MoveLeaderRequest, MoveLeaderResponse, ProclaimRequest, ProclaimResponse, PutRequest,
        PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, RequestOp, ResignRequest,
        ResignResponse, ResponseHeader, ResponseOp, ServingStatus, SnapshotRequest,
        SnapshotResponse, SortOrder, SortTarget, StatusRequest, StatusResponse, StoredLease,
        TxnRequest, TxnResponse, UnlockRequest, UnlockResponse, WatchCancelRequest,
        WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    };
};
const _: () = {
    use paxosd::etcd::ranges::{
        around_grpc, around_json, before_streamed_part, decode_part, part, part_bytes,
        part_in_json, totals,
    };
};
const _: () = {
    use paxosd::gossip::{
        Address, Admitted, Digest, DigestLine, Effect, Event, Fault, Gossip, GossipConfig,
        GossipError, GossipMessage, GossipReply, Host, HostError, Input, LeaderHint,
        METADATA_KEY_BYTES_MAX, METADATA_KEYS_MAX, METADATA_VALUE_BYTES_MAX, Member, NUMBER_MAX,
        NodeBody, NodeRecord, NodeStatus, NodesBody, Refusal, RefusalBody, Seed, State, Ticket,
        View, incarnation_at,
    };
};
const _: () = {
    use paxosd::http::{
        Address, Bearer, BindError, Body, BodyLimit, Caller, Certificates, ClientError,
        ClientLimits, ClusterId, Found, Guard, HttpClient, MayWait, Missed, Needs, OfCluster,
        OtherCluster, PollOnWake, Problem, Query, QuorumState, REFUSALS_MAX, Reply, Right,
        RouteMatch, Router, Seldom, ServerLimits, Service, SharedPorts, Stream, Tls, TlsMode, bind,
        bind_all, epoch_of, serve,
    };
};
const _: () = {
    use paxosd::http::access::{
        Admission, Bearer, Caller, Denial, Entry, Guard, Needs, NodeKeys, Right, SecretsError,
        Tokens, UnlistedRights, Users, is_name, out_of_scope,
    };
};
const _: () = {
    use paxosd::http::address::{Address, ParseAddressError};
};
const _: () = {
    use paxosd::http::body::{
        Body, BodyError, BodyLimit, BodySender, DISCARD_BYTES_MAX, Interrupter, JSON, NDJSON,
        ReaderGone, check_json, discard, incomplete, is_ndjson, json, json_bytes, parse_json,
        pretty, read, read_json, with_ok, within_budget, within_room,
    };
};
const _: () = {
    use paxosd::http::budget::{Budgets, MemoryBudget, OwnedPermit, PerNode, Permit, hold};
};
const _: () = {
    use paxosd::http::client::{CONTINUE, ClientError, ClientLimits, HttpClient, Reply};
};
const _: () = {
    use paxosd::http::duplex::{Duplex, FrameReader, FrameWriter, PATH};
};
const _: () = {
    use paxosd::http::grpc::{
        GRPC, TIMEOUT, failure, is_declared, parse_timeout, read, refusal, success,
    };
};
const _: () = {
    use paxosd::http::identity::{ClusterId, OfCluster, OtherCluster, epoch_of};
};
const _: () = {
    use paxosd::http::lines::{Line, Splitter, Text};
};
const _: () = {
    use paxosd::http::link::{
        BadFrame, CalledFrom, Claimant, Deliver, Identity, InboundConfig, InboundLinks, LinkEvent,
        LinkId, Links, LinksConfig, Listed, NodeNames, PATH, SendError, Twin, Twins, Unwelcome,
        caller,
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
    use paxosd::http::routes::{Found, Missed, RouteError, RouteMatch, Router};
};
const _: () = {
    use paxosd::http::server::{REFUSALS_MAX, ServerLimits, Service, serve};
};
const _: () = {
    use paxosd::http::sse::{
        Event, HEARTBEAT, HEARTBEAT_TEXT, PROGRESS_MS, Reader, TooLong, last_event_id, respond,
        stream, unbuffered,
    };
};
const _: () = {
    use paxosd::http::stream::{Socket, Stream};
};
const _: () = {
    use paxosd::http::tls::{
        AllowedPeers, Certificate, Certificates, Expiry, Issuers, ListedNode, OpenedPlain,
        Outdated, Pem, Position, Secured, Tls, TlsError, TlsMode, is_not_valid_yet, why_refused,
    };
};
const _: () = {
    use paxosd::http::tls::pem::{
        Content, alternative_names, chain_fault, is_key_of, issuer_fault,
    };
};
const _: () = {
    use paxosd::kv::{
        Adoption, AdoptionError, Answer, Attach, Changes, Child, Compare, Content, CopyAge, Delete,
        DeleteAnswer, Entry, Event, Events, Extent, Extras, Grant, Head, Key, KeyRange, LeaseId,
        LeaseStatus, LeaseSummary, Limits, LockSummary, Lookup, LookupContent, LookupResult,
        NamedQuota, NextPage, Once, Op, OpAnswer, OutOfScope, PageCounts, Put, Quota, RAISE_MAX,
        Range, RangeAnswer, Receipt, Refusal, Relation, Request, Scan, Scope, Share, Sort, SortBy,
        Store, Target, Tick, Txn, TxnAnswer, TxnLimits, Usage, Watch, Window, told_ttl,
    };
};
const _: () = {
    use paxosd::kv::users::{
        Attempts, Credential, Edit, Fetched, Login, Permission, Powers, ROOT, Replica, Role,
        Setback, TABLE_BYTES_MAX, Table, TokenHash, User,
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
    use paxosd::node::access::{
        Access, Credentials, Found, Inspection, NamedFile, ReadError, authorities, certificates,
        read, showing,
    };
};
const _: () = {
    use paxosd::node::client::{
        CallError, Changed, Delivery, Feed, KvClient, LOADING, LearnerClient, ListClient,
        LocalLearner, NOT_CAUGHT_UP, OverLink, Parts, RangeRead, Rejection, Settled, Submitted,
        UseHttp,
    };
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
        Asker, Call, Caller, Found, FoundCommand, HubChannel, Known, LearnerHandle, Missing,
        Origin, PieceBudget, Place, Plan, Room, Search, Start, Text, TooManyReads, ValueSource,
        Wanted, start,
    };
};
const _: () = {
    use paxosd::node::learner::http;
};
const _: () = {
    use paxosd::node::metrics::{Gauges, Metrics, WatchMetrics};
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
    use paxosd::node::ring::{Entry, EventLine, Line, Ring, Sample};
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
    use paxosd::paxos::acceptor::{
        Acceptor, AcceptorConfig, Answer, EpochReply, IdleAcceptor, Reply, Request, Standing,
    };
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
    use paxosd::paxos::detours::{Detours, Hops};
};
const _: () = {
    use paxosd::paxos::durable::Durable;
};
const _: () = {
    use paxosd::paxos::edits::{
        Edit, Edits, FilePlan, KnownFile, OtherNodes, RECORD_KEY, REPORT_KEY,
    };
};
const _: () = {
    use paxosd::paxos::event::{Description, Event, Names, StepDown};
};
const _: () = {
    use paxosd::paxos::gateway::{
        Answer, Effect, Gateway, GatewayConfig, GatewaySettings, GatewayStatus, InFlightError,
        Input, WriteResult,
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
        Adoption, AdoptionError, Answer, Attach, Changes, Child, Compare, Content, CopyAge, Delete,
        DeleteAnswer, Entry, Event, Events, Extent, Extras, Found, FoundContent, Grant, Head, Key,
        KeyRange, LeaseId, LeaseStatus, LeaseSummary, Limits, LockSummary, Lookup, LookupContent,
        LookupResult, NamedQuota, NextPage, Once, Op, OpAnswer, OutOfScope, PageCounts, Put, Quota,
        RAISE_MAX, Range, RangeAnswer, Receipt, Refusal, Relation, Request, Scan, Scope, Share,
        Sort, SortBy, Store, Target, Tick, Txn, TxnAnswer, TxnLimits, Usage, Watch, Window,
        told_ttl,
    };
};
const _: () = {
    use paxosd::paxos::keys::users::{
        Attempts, Credential, Edit, Fetched, Login, Permission, Powers, ROOT, Replica, Role,
        Setback, TABLE_BYTES_MAX, Table, TokenHash, User,
    };
};
const _: () = {
    use paxosd::paxos::learner::{
        Arrived, Deputy, DiskEntries, DueTick, Duty, Effect, EntriesSource, Input, Inquiry, Known,
        Learner, LearnerConfig, LearnerSettings, LearnerStatus, ReadKind, ReadQueue, ReadRefusal,
        ReadToken, Readiness, Undecided, Verdict,
    };
};
const _: () = {
    use paxosd::paxos::log::{
        Delivered, Delivery, Gap, Gaps, Jump, ListCheck, Log, Outcome, StateMachine, UnreadableSlot,
    };
};
const _: () = {
    use paxosd::paxos::log_file::{
        Checkpoint, CheckpointSchedule, Chore, Condition, Cut, Decoder, Entry, Files, FoundCommand,
        Inventory, Kept, LogDirectory, LogFile, LogReader, LogStart, Mark, Marks, Opened, Packer,
        ReadAt, Retention, Saving, Search, SetAside, StoredEntry, Supply, Transfer, TransferSource,
        Unpacked, Unreadable, ValueAt, Volume, WrongMemory, snapshot_parts,
    };
};
const _: () = {
    use paxosd::paxos::message::{
        Accepted, Envelope, Identity, JournalPressure, Message, Notice, Outbound, Page, Question,
        ReadPage, Reading, Refusal, RejectReason, Repair, SnapshotPart, Space, Subject, Submission,
        ToAcceptor, ToGateway, ToLearner, ToProposer, ToRelay, ToWitness, Vote,
    };
};
const _: () = {
    use paxosd::paxos::proposer::{
        Calling, ChangeMembers, ChangeRefusal, ChangeStatus, Current, Effect, HandOverRefusal,
        Input, Members, Peers, Proposer, ProposerConfig, ProposerSettings, ProposerStatus,
    };
};
const _: () = {
    use paxosd::paxos::scrub::{Check, FileId, may_repair, newest_summary, sound_records};
};
const _: () = {
    use paxosd::paxos::state_machine::{
        Delivered, Delivery, Gap, Gaps, Jump, ListCheck, Outcome, StateMachine, UnreadableSlot,
    };
};
const _: () = {
    use paxosd::paxos::store::{
        Checkpoint, CheckpointSchedule, Chore, Condition, Cut, Decoder, Entry, Files, FoundCommand,
        Inventory, Kept, LogDirectory, LogFile, LogReader, LogStart, Mark, Marks, Opened, Packer,
        ReadAt, Retention, Saving, Search, SetAside, Store, StoredEntry, Supply, Transfer,
        TransferSource, Unpacked, Unreadable, ValueAt, Volume, WrongMemory, snapshot_parts,
    };
};
const _: () = {
    use paxosd::paxos::witness::{Voter, Witness};
};
const _: () = {
    use paxosd::reads::{
        Aborted, Attempt, Candidate, Cursor, HEDGE, Need, PROBE_INTERVAL, Read, Reply, Route,
        Search, Step, in_order,
    };
};
const _: () = {
    use paxosd::storage::{
        Backup, BackupError, Contents, Continuation, Directory, DiskError, Identity, PartsLeft,
        Reader, RestoreError, Segments, Snapshot, Snapshots, Survivors, SurvivorsError,
        begin_restore, check_target, end_part, fill, read_checkpoint, restore, restore_directory,
        scan, skip, slots_part, snapshot_part, values_part,
    };
};
const _: () = {
    use paxosd::survey::{
        Cluster, Kind, Live, Plan, Source, Surveyor, Target, ailment, health_problem, id_in,
    };
};
const _: () = {
    use paxosd::survey::capacity::{Capacity, Disk, KeyStore, Shortage, size};
};
const _: () = {
    use paxosd::survey::cluster::{
        Archived, Cluster, Destination, Finding, Latency, Leader, Machine, Node, Rates, Severity,
        VALUE_CHARS_MAX, Value, Votes,
    };
};
const _: () = {
    use paxosd::types::{
        AcceptorId, Ballot, Batch, BatchDigest, Bug, Command, CommandId, Epoch, EpochDigest,
        EpochError, EpochId, FileRecord, FormatVersion, IdempotencyKey, Incarnation, Index,
        Instant, LearnerId, Listing, LogLimits, Membership, NodeId, NodeIdError, Operation,
        ParseBallotError, ParseCommandIdError, Pass, ProposerId, Quorum, QuorumError, Relation,
        Revision, Role, RoleError, Sequence, SessionId, Slot, StorageId, Succession, Tally,
        ValueDigest, plant, planted,
    };
};
const _: () = {
    use paxosd::watch::{
        Assembler, ChannelId, Charge, Client, FromHub, History, Hub, Match, Mirror, Outline, Piece,
        Settings, StreamId, ToHub, WatchId,
    };
};
const _: () = {
    use paxosd::watch::client::{Client, Effect, Input, Notice, Reason};
};
const _: () = {
    use paxosd::watch::hub::{Effect, Hub, Input};
};
const _: () = {
    use paxosd_core::backup::{
        Backup, BackupError, Contents, Continuation, LoadError, end_part, is_backup, load, skip,
        slots_part, snapshot_part, values_part,
    };
};
const _: () = {
    use paxosd_core::backup::archive::{
        ArchiveError, Archiver, Base, Bucket, Catalog, Chain, Extract, Head, Learners,
        OBJECT_BYTES, Round, Span, StoredLog, Target, Tip, discard, expire,
    };
};
const _: () = {
    use paxosd_core::gossip::{
        Address, Admitted, Digest, DigestLine, Effect, Event, Fault, Gossip, GossipConfig,
        GossipError, GossipMessage, GossipReply, Host, HostError, Input, LeaderHint,
        METADATA_KEY_BYTES_MAX, METADATA_KEYS_MAX, METADATA_VALUE_BYTES_MAX, Member, NUMBER_MAX,
        NodeBody, NodeRecord, NodeStatus, NodesBody, Refusal, RefusalBody, Seed, State, Ticket,
        View, incarnation_at,
    };
};
const _: () = {
    use paxosd_core::kv::{
        Adoption, AdoptionError, Answer, Attach, Changes, Child, Compare, Content, CopyAge, Delete,
        DeleteAnswer, Entry, Event, Events, Extent, Extras, Grant, Head, Key, KeyRange, LeaseId,
        LeaseStatus, LeaseSummary, Limits, LockSummary, Lookup, LookupContent, LookupResult,
        NamedQuota, NextPage, Once, Op, OpAnswer, OutOfScope, PageCounts, Put, Quota, RAISE_MAX,
        Range, RangeAnswer, Receipt, Refusal, Relation, Request, Scan, Scope, Share, Sort, SortBy,
        Store, Target, Tick, Txn, TxnAnswer, TxnLimits, Usage, Watch, Window, told_ttl,
    };
};
const _: () = {
    use paxosd_core::kv::users::{
        Attempts, Credential, Edit, Fetched, Login, Permission, Powers, ROOT, Replica, Role,
        Setback, TABLE_BYTES_MAX, Table, TokenHash, User,
    };
};
const _: () = {
    use paxosd_core::paxos::acceptor::{
        Acceptor, AcceptorConfig, EpochReply, IdleAcceptor, Reply, Request, Standing,
    };
};
const _: () = {
    use paxosd_core::paxos::codec::command::{BatchBuilder, DecodeError, Encoded};
};
const _: () = {
    use paxosd_core::paxos::codec::frame::{FORMAT_VERSION, WireError, decode, encode};
};
const _: () = {
    use paxosd_core::paxos::codec::record::{Record, RecordError, Summary};
};
const _: () = {
    use paxosd_core::paxos::codec::snapshot::Snapshot;
};
const _: () = {
    use paxosd_core::paxos::detours::{Detours, Hops};
};
const _: () = {
    use paxosd_core::paxos::durable::Durable;
};
const _: () = {
    use paxosd_core::paxos::edits::{
        Edit, Edits, FilePlan, KnownFile, OtherNodes, RECORD_KEY, REPORT_KEY,
    };
};
const _: () = {
    use paxosd_core::paxos::event::{Description, Event, Names, StepDown};
};
const _: () = {
    use paxosd_core::paxos::gateway::{
        Effect, Gateway, GatewayConfig, GatewaySettings, GatewayStatus, InFlightError, Input,
        WriteResult,
    };
};
const _: () = {
    use paxosd_core::paxos::journal::{
        Extent, Frame, Generation, Journal, JournalError, Pending, Position, Recovery, SegmentInfo,
        Storage, StorageError, Torn, find_batch, read_batch,
    };
};
const _: () = {
    use paxosd_core::paxos::learner::{
        Arrived, Deputy, DiskEntries, DueTick, Duty, Effect, EntriesSource, Input, Inquiry, Known,
        Learner, LearnerConfig, LearnerSettings, LearnerStatus, ReadKind, ReadQueue, ReadRefusal,
        ReadToken, Readiness, Undecided, Verdict,
    };
};
const _: () = {
    use paxosd_core::paxos::log_file::{
        Checkpoint, CheckpointSchedule, Chore, Condition, Cut, Decoder, Entry, Files, FoundCommand,
        Inventory, Kept, LogDirectory, LogFile, LogReader, LogStart, Mark, Marks, Opened, Packer,
        ReadAt, Retention, Saving, Search, SetAside, StoredEntry, Supply, Transfer, TransferSource,
        Unpacked, Unreadable, ValueAt, Volume, WrongMemory, snapshot_parts,
    };
};
const _: () = {
    use paxosd_core::paxos::message::{
        Accepted, Envelope, Identity, JournalPressure, Message, Notice, Outbound, Question,
        ReadPage, Reading, Refusal, RejectReason, Repair, SnapshotPart, Space, Subject, Submission,
        ToAcceptor, ToGateway, ToLearner, ToProposer, ToRelay, ToWitness, Vote,
    };
};
const _: () = {
    use paxosd_core::paxos::proposer::{
        Calling, ChangeMembers, ChangeRefusal, ChangeStatus, Current, Effect, HandOverRefusal,
        Input, Members, Peers, Proposer, ProposerConfig, ProposerSettings, ProposerStatus,
    };
};
const _: () = {
    use paxosd_core::paxos::scrub::{Check, FileId, may_repair, newest_summary, sound_records};
};
const _: () = {
    use paxosd_core::paxos::state_machine::{
        Delivered, Delivery, Gap, Gaps, Jump, ListCheck, Outcome, StateMachine, UnreadableSlot,
    };
};
const _: () = {
    use paxosd_core::paxos::witness::{Voter, Witness};
};
const _: () = {
    use paxosd_core::reads::{
        Aborted, Attempt, Candidate, Cursor, HEDGE, Need, PROBE_INTERVAL, Read, Reply, Route,
        Search, Step, in_order,
    };
};
const _: () = {
    use paxosd_core::types::{
        AcceptorId, Ballot, Batch, BatchDigest, Bug, Command, CommandId, Epoch, EpochDigest,
        EpochError, EpochId, FileRecord, FormatVersion, IdempotencyKey, Incarnation, Index,
        Instant, LearnerId, Listing, LogLimits, Membership, NodeId, NodeIdError, Operation,
        ParseBallotError, ParseCommandIdError, Pass, ProposerId, Quorum, QuorumError, Relation,
        Revision, Role, RoleError, Sequence, SessionId, Slot, StorageId, Succession, Tally,
        ValueDigest, plant, planted,
    };
};
const _: () = {
    use paxosd_core::watch::{
        Assembler, ChannelId, Charge, Client, FromHub, History, Hub, Match, Mirror, Outline, Piece,
        Settings, StreamId, ToHub, WatchId,
    };
};
const _: () = {
    use paxosd_core::watch::client::{Client, Effect, Input, Notice, Reason};
};
const _: () = {
    use paxosd_core::watch::hub::{Effect, Hub, Input};
};
const _: () = {
    use paxosd_client::{
        Appended, AppendedAll, Builder, Change, ChangeKind, Changes, Client, Condition, Consumer,
        Delete, Entry, Error, ErrorKind, Event, EventBatch, Events, EventsPage, Granted, History,
        Keys, KeysPage, Lease, LeaseStatus, Lock, LockRequest, Notice, Op, OpResult, Outcome, Put,
        Response, Result, Txn, TxnResult, Values, ValuesPage, Watch, Written,
    };
};
const _: () = {
    use paxosd_client::transport::{Body, BoxFuture, Request, Response, Transport};
};
