//! Summary, request body and answer of every route, for the description of the API.

use wolfpack_admin::api::{GroupStatus, LocalDisk, NodeStatus, QuorumExplanation, ResourceStatus};
use wolfpack_admin::copies::MirrorStatus;
use wolfpack_admin::drill::NewDrill;
use wolfpack_admin::forecast::Forecast;
use wolfpack_admin::jobs::{NewPart, NewRole, NodeUpdate, Restore, RoleChange, Upgrade};
use wolfpack_admin::mirror::asked::NewMirror;
use wolfpack_admin::notify::NotifyStatus;
use wolfpack_admin::remote::LoggedIn;
use wolfpack_insight::overview::Overview;
use wolfpack_insight::problems::Problem as Trouble;
use wolfpack_insight::tokens::{MadeToken, TokenStatus};
use wolfpack_jobs::stored::JobStatus;
use wolfpack_kinds::schema::TypeSchema;
use wolfpack_types::disks::Disk;
use wolfpack_types::tree::{Transaction, TreeKey};

use super::Shape::{self, Done, Hand, Job, Many, Nothing, One, Text};
use super::schema::of;
use super::{
    any, applied, begun, cluster, configuration, credentials, events, explained, health, incidents,
    networks, new_resource, operation, operations, properties, socket_request, tree_keys,
};
use crate::answer::{METRICS, TOML};
use crate::{change, change_mirror, jobs, notifications, tokens};

/// Method and path as in [`crate::routes::ROUTES`], summary, request body, answer.
pub(super) static ENDPOINTS: &[(&str, &str, Shape, Shape)] = &[
    ("GET /v1/overview", "The cluster on one screen, problems first", Nothing, One(of::<Overview>)),
    (
        "GET /v1/problems",
        "What is wrong now, or would show at the next failure",
        Nothing,
        Many("problems", of::<Trouble>),
    ),
    (
        "GET /v1/why",
        "Why a group, resource, node or the quorum is as it is",
        Nothing,
        Hand(explained),
    ),
    ("GET /v1/what-if", "What a failure or a move would cause", Nothing, One(of::<Forecast>)),
    ("GET /v1/cluster", "The cluster, its view and its properties", Nothing, Hand(cluster)),
    ("PATCH /v1/cluster", "Change properties of the cluster", Hand(properties), Done),
    (
        "POST /v1/cluster/upgrade",
        "After an upgrade of all nodes: use the new functional level; cannot be undone",
        Nothing,
        Done,
    ),
    (
        "POST /v1/cluster/shutdown",
        "Begin to stop all groups and nodes; the answer does not wait for that",
        Nothing,
        Done,
    ),
    ("GET /v1/nodes", "All nodes", Nothing, Many("nodes", of::<NodeStatus>)),
    ("GET /v1/nodes/{node}", "One node", Nothing, One(of::<NodeStatus>)),
    ("PATCH /v1/nodes/{node}", "Change properties of a node", Hand(properties), Done),
    (
        "POST /v1/nodes/{node}/pause",
        "Place no new groups on the node",
        One(of::<change::Pause>),
        Hand(begun),
    ),
    ("POST /v1/nodes/{node}/resume", "End a pause", Nothing, Done),
    (
        "POST /v1/nodes/{node}/evict",
        "Remove a node from the cluster; its groups move first",
        Nothing,
        Done,
    ),
    ("POST /v1/nodes/{node}/add", "Permit an evicted node to return", Nothing, Done),
    ("GET /v1/groups", "All groups", Nothing, Many("groups", of::<GroupStatus>)),
    ("POST /v1/groups", "Create an empty group", One(of::<change::NewGroup>), Done),
    ("GET /v1/groups/{group}", "One group", Nothing, One(of::<GroupStatus>)),
    ("PATCH /v1/groups/{group}", "Change properties of a group", Hand(properties), Done),
    ("DELETE /v1/groups/{group}", "Delete an empty group", Nothing, Done),
    (
        "POST /v1/groups/{group}/rename",
        "Give the group another name",
        One(of::<change::Rename>),
        Done,
    ),
    ("POST /v1/groups/{group}/online", "Bring the group online", Nothing, Hand(begun)),
    ("POST /v1/groups/{group}/offline", "Take the group offline", Nothing, Hand(begun)),
    (
        "POST /v1/groups/{group}/move",
        "Move the group to another node",
        One(of::<change::Move>),
        Hand(begun),
    ),
    ("GET /v1/resources", "All resources", Nothing, Many("resources", of::<ResourceStatus>)),
    ("POST /v1/resources", "Create a resource in a group", Hand(new_resource), Done),
    ("GET /v1/resources/{resource}", "One resource", Nothing, One(of::<ResourceStatus>)),
    ("PATCH /v1/resources/{resource}", "Change properties of a resource", Hand(properties), Done),
    (
        "DELETE /v1/resources/{resource}",
        "Delete a resource that is offline or has failed",
        Nothing,
        Done,
    ),
    (
        "POST /v1/resources/{resource}/rename",
        "Give the resource another name",
        One(of::<change::Rename>),
        Done,
    ),
    (
        "POST /v1/resources/{resource}/move",
        "Move the offline resource to another group, with all that dependencies connect with it",
        One(of::<change::ToGroup>),
        Done,
    ),
    (
        "POST /v1/resources/{resource}/online",
        "Bring the resource online, and what it depends on",
        Nothing,
        Hand(begun),
    ),
    (
        "POST /v1/resources/{resource}/offline",
        "Take the resource offline, and what depends on it",
        Nothing,
        Hand(begun),
    ),
    ("POST /v1/resources/{resource}/fail", "Make the resource fail, for a test", Nothing, Done),
    (
        "GET /v1/resource-types",
        "All resource types with their properties",
        Nothing,
        Many("resource_types", of::<TypeSchema>),
    ),
    (
        "POST /v1/resource-types",
        "Register a resource type by its schema",
        One(of::<TypeSchema>),
        Done,
    ),
    ("GET /v1/resource-types/{type}", "One resource type", Nothing, One(of::<TypeSchema>)),
    (
        "DELETE /v1/resource-types/{type}",
        "Remove a registered type without resources",
        Nothing,
        Done,
    ),
    ("GET /v1/disks", "The disks of the cluster", Nothing, Many("disks", of::<Disk>)),
    (
        "POST /v1/disks",
        "Add a shared disk, after two nodes have tested that its reservations exclude",
        One(of::<change::NewDisk>),
        Done,
    ),
    ("GET /v1/disks/{disk}", "One disk", Nothing, One(of::<Disk>)),
    (
        "DELETE /v1/disks/{disk}",
        "Remove a disk that no resource uses; its content is not changed",
        Nothing,
        Done,
    ),
    (
        "GET /v1/disks/local",
        "All disks of the node that answers",
        Nothing,
        Many("disks", of::<LocalDisk>),
    ),
    ("GET /v1/mirrors", "The mirrored disks", Nothing, Many("mirrors", of::<MirrorStatus>)),
    (
        "POST /v1/mirrors",
        "Make a disk that is mirrored between two nodes",
        One(of::<NewMirror>),
        Done,
    ),
    ("GET /v1/mirrors/{disk}", "One mirrored disk", Nothing, One(of::<MirrorStatus>)),
    (
        "PATCH /v1/mirrors/{disk}",
        "Change the rate of resynchronisations, or the wait after a crash",
        One(of::<change_mirror::SetMirror>),
        Done,
    ),
    (
        "DELETE /v1/mirrors/{disk}",
        "Remove a mirrored disk that no resource uses; its volumes stay",
        Nothing,
        Done,
    ),
    (
        "POST /v1/mirrors/{disk}/grow",
        "Enlarge both copies and the file system",
        One(of::<change_mirror::GrowMirror>),
        Done,
    ),
    (
        "POST /v1/mirrors/{disk}/replace",
        "Give up one copy, and make a new one from the other",
        One(of::<change_mirror::ReplaceCopy>),
        Done,
    ),
    ("POST /v1/mirrors/{disk}/verify", "Begin to compare the two copies", Nothing, Done),
    (
        "POST /v1/mirrors/{disk}/choose",
        "Go on with one copy, and lose what only the other has",
        One(of::<change_mirror::ChooseCopy>),
        Done,
    ),
    ("GET /v1/networks", "The networks, and the interfaces on them", Nothing, Hand(networks)),
    (
        "GET /v1/quorum",
        "Who counts, who is there, and which loss ends the quorum",
        Nothing,
        One(of::<QuorumExplanation>),
    ),
    ("PATCH /v1/quorum", "Change votes and witness", One(of::<change::SetQuorum>), Done),
    ("POST /v1/quorum/move", "Make another member the leader", One(of::<change::Move>), Done),
    ("GET /v1/events", "Events of all nodes; without 'after' the newest", Nothing, Hand(events)),
    (
        "GET /v1/events/stream",
        "Events as they happen (server-sent events), from Last-Event-ID or 'after' on",
        Nothing,
        Text("text/event-stream"),
    ),
    (
        "GET /v1/incidents",
        "Failovers and moves with the times of their stages, the newest first",
        Nothing,
        Hand(incidents),
    ),
    ("GET /v1/tree", "One key of the tree with its values", Nothing, One(of::<TreeKey>)),
    ("GET /v1/tree/keys", "The keys below a key", Nothing, Hand(tree_keys)),
    (
        "POST /v1/tree",
        "Change the tree: all of the operations or none",
        One(of::<Transaction>),
        Done,
    ),
    ("GET /v1/config", "All groups and resources as one text", Nothing, Text(TOML)),
    (
        "PUT /v1/config",
        "Make groups and resources as the text says: all of it or nothing",
        Text(TOML),
        Hand(applied),
    ),
    (
        "GET /v1/operations",
        "Changes that this node follows, the newest first",
        Nothing,
        Hand(operations),
    ),
    ("GET /v1/operations/{operation}", "One of them", Nothing, Hand(operation)),
    (
        "POST /v1/login",
        "Log in by a token, or as a user of this node; the answer has a session",
        Hand(credentials),
        One(of::<LoggedIn>),
    ),
    ("GET /v1/login", "Who is logged in, and until when", Nothing, One(of::<LoggedIn>)),
    ("DELETE /v1/login", "End the session", Nothing, One(of::<LoggedIn>)),
    (
        "POST /v1/socket",
        "One request of the local socket, as 'wolfpack' sends it after 'wolfpack login'",
        Hand(socket_request),
        Text("application/x-ndjson"),
    ),
    (
        "GET /v1/resources/{resource}/output",
        "What its program has written last; ask the node that runs it",
        Nothing,
        Many("lines", of::<String>),
    ),
    ("GET /v1/config.json", "All groups and resources as one object", Nothing, Hand(configuration)),
    (
        "PUT /v1/config.json",
        "Make groups and resources as the object says: all of it or nothing",
        Hand(configuration),
        Hand(applied),
    ),
    (
        "GET /v1/tokens",
        "All tokens, without their secrets",
        Nothing,
        Many("tokens", of::<TokenStatus>),
    ),
    (
        "POST /v1/tokens",
        "Create a token; its secret is shown once",
        One(of::<tokens::NewToken>),
        One(of::<MadeToken>),
    ),
    ("DELETE /v1/tokens/{token}", "Revoke the token of this name", Nothing, Done),
    ("DELETE /v1/sessions/{user}", "End all sessions of a user", Nothing, Done),
    ("GET /v1/receivers", "The receivers of notifications", Nothing, One(of::<NotifyStatus>)),
    ("POST /v1/receivers", "Add a receiver", One(of::<notifications::NewReceiver>), Done),
    ("DELETE /v1/receivers/{receiver}", "Remove a receiver", Nothing, Done),
    ("POST /v1/receivers/{receiver}/test", "Have every node send a test message", Nothing, Done),
    (
        "GET /v1/receivers/{receiver}/test",
        "How the last test has gone",
        Nothing,
        Many("results", of::<notifications::TestResult>),
    ),
    (
        "GET /v1/roles",
        "The role files of this node, and the groups that were made from them",
        Nothing,
        Many("roles", of::<jobs::RoleStatus>),
    ),
    (
        "POST /v1/problems/acknowledge",
        "Say that somebody looks after a problem; a failed job is dismissed",
        One(of::<notifications::Acknowledge>),
        Done,
    ),
    (
        "POST /v1/problems/mute",
        "Send no new messages for a time",
        One(of::<notifications::Mute>),
        Done,
    ),
    (
        "POST /v1/groups/{group}/choose",
        "Continue with one copy of a replicated database, and give up what only the others have",
        One(of::<change_mirror::ChooseCopy>),
        Done,
    ),
    (
        "POST /v1/groups/{group}/standby",
        "Have commits wait for another standby, which can take over once it is good",
        One(of::<change_mirror::Standby>),
        Done,
    ),
    (
        "POST /v1/groups/{group}/rebuild",
        "Replace a standby's copy by a new clone",
        One(of::<change_mirror::Standby>),
        Done,
    ),
    (
        "POST /v1/groups/{group}/restart",
        "Restart the servers of a replicated database, one after the other",
        Nothing,
        Job,
    ),
    (
        "POST /v1/groups/{group}/restore",
        "Replace a replicated database by a backup",
        One(of::<Restore>),
        Job,
    ),
    (
        "POST /v1/groups/{group}/upgrade",
        "Upgrade a replicated PostgreSQL to another major version, or go back",
        One(of::<Upgrade>),
        Job,
    ),
    ("POST /v1/roles", "Make a group from a role", One(of::<NewRole>), Job),
    (
        "POST /v1/roles/{group}/check",
        "Check that all owners are ready for a group's role",
        One(of::<jobs::CheckRole>),
        Job,
    ),
    (
        "DELETE /v1/roles/{group}",
        "Stop and delete a group that was made from a role; its data stays",
        Nothing,
        Job,
    ),
    (
        "PATCH /v1/roles/{group}",
        "Change the parameters, address or nodes of a group's roles",
        One(of::<RoleChange>),
        Job,
    ),
    ("POST /v1/roles/{group}/parts", "Add a role to a group", One(of::<NewPart>), Job),
    (
        "DELETE /v1/roles/{group}/parts/{part}",
        "Remove a role that was added to a group",
        Nothing,
        Job,
    ),
    ("POST /v1/updates", "Update one node after the other", One(of::<NodeUpdate>), Job),
    (
        "POST /v1/nodes/{node}/leave",
        "Have a running node leave, and become a plain machine; follow the job on another node",
        Nothing,
        Job,
    ),
    (
        "POST /v1/drills",
        "Prove a failover by making one, or schedule that",
        One(of::<NewDrill>),
        Job,
    ),
    ("GET /v1/jobs", "The recent jobs, the newest first", Nothing, Many("jobs", of::<JobStatus>)),
    (
        "GET /v1/jobs/{job}",
        "One job; it is over when its state is done or failed",
        Nothing,
        One(of::<JobStatus>),
    ),
    ("POST /v1/jobs/cancel", "Stop the job that is under way", Nothing, Done),
    ("GET /v1/health", "Status 200 if this node has quorum, else 503", Nothing, Hand(health)),
    ("GET /metrics", "Figures for Prometheus", Nothing, Text(METRICS)),
    ("GET /v1/openapi.json", "This description", Nothing, Hand(any)),
    ("GET /openapi.json", "This description", Nothing, Hand(any)),
];
