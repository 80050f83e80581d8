//! The route table: the single source for the server, the OpenAPI document and the tests.

use wolfpack_insight::overview::Overview;
use wolfpack_insight::problems::Problem as Trouble;
use wolfpack_types::api::{GroupStatus, LocalDisk, NodeStatus, QuorumExplanation, ResourceStatus};
use wolfpack_types::caller::Right;
use wolfpack_types::copies::MirrorStatus;
use wolfpack_types::disks::Disk;
use wolfpack_types::forecast::Forecast;
use wolfpack_types::remote::{Credentials, LoggedIn};
use wolfpack_types::schema::TypeSchema;
use wolfpack_types::tree::{Transaction, TreeKey};

use crate::answer::{Answer, Context, METRICS, TOML};
use crate::call::Call;
use crate::openapi::{self, Shape};
use crate::problem::Problem;
use crate::{change, read, schema};

type Handler = fn(&Context, &Call) -> Result<Answer, Problem>;

/// What a route does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Act {
    /// Asks: what several ask at the same time is asked once.
    Read(Handler),
    Change(Handler),
    /// Events as they happen.
    Listen,
    Operations,
    Operation,
    /// A request of the service's socket, as the command line sends it from afar.
    Relay,
    LogIn,
    /// The same by a link of 'wolfpack console'.
    ByLink,
    Who,
    LogOut,
    /// The description of the API: for everybody.
    Describe,
}

/// A parameter behind the question mark, and what it is for.
pub(crate) type Parameter = (&'static str, &'static str);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    pub(crate) method: &'static str,
    /// With names in braces.
    pub(crate) path: &'static str,
    /// Who may at least: the service has the last word.
    pub(crate) right: Right,
    pub(crate) about: &'static str,
    pub(crate) query: &'static [Parameter],
    pub(crate) body: Shape,
    pub(crate) answer: Shape,
    pub(crate) act: Act,
}

const DRY_RUN: Parameter = ("dry_run", "true: check it and answer, but change nothing");
const WAIT: Parameter = ("wait", "Seconds to wait for the end, up to 600");
const CHANGE: &[Parameter] = &[DRY_RUN];
const LONG: &[Parameter] = &[DRY_RUN, WAIT];
const LIMIT: Parameter = ("limit", "How many at most, up to 1000");
const KIND: Parameter = ("kind", "Only these kinds (kind.event), separated by commas");
const SEVERITY: Parameter = ("severity", "At least this severity: info, warning or error");
const GROUP: Parameter = ("group", "Only of this group");
const RESOURCE: Parameter = ("resource", "Only of this resource");
const NETWORK: Parameter = ("network", "Only of this network");
const NODE: Parameter = ("node", "Only of this node, or about it");
const AFTER: Parameter =
    ("after", "Only events after this place (field next, or the id of an event); empty: all");
const EVENTS: &[Parameter] = &[AFTER, LIMIT, KIND, SEVERITY, GROUP, RESOURCE, NETWORK, NODE];
const STREAM: &[Parameter] = &[AFTER, KIND, SEVERITY, GROUP, RESOURCE, NETWORK, NODE];

const fn get(path: &'static str, about: &'static str, act: Handler, answer: Shape) -> Route {
    let (method, right, act) = ("GET", Right::Viewer, Act::Read(act));
    Route { method, path, right, about, query: &[], body: Shape::Nothing, answer, act }
}

const fn post(path: &'static str, about: &'static str, act: Handler, body: Shape) -> Route {
    let (method, right, act) = ("POST", Right::Administrator, Act::Change(act));
    Route { method, path, right, about, query: CHANGE, body, answer: Shape::Done, act }
}

/// Operators set maintenance, administrators everything.
const fn patch(path: &'static str, about: &'static str, act: Handler) -> Route {
    Route { method: "PATCH", ..operate(path, about, act, Shape::Hand(openapi::properties)) }
}

const fn delete(path: &'static str, about: &'static str, act: Handler) -> Route {
    Route { method: "DELETE", ..post(path, about, act, Shape::Nothing) }
}

/// What operators may do.
const fn operate(path: &'static str, about: &'static str, act: Handler, body: Shape) -> Route {
    Route { right: Right::Operator, ..post(path, about, act, body) }
}

/// What the server does itself.
const fn own(
    method: &'static str,
    path: &'static str,
    about: &'static str,
    act: Act,
    body: Shape,
    answer: Shape,
) -> Route {
    Route { method, path, right: Right::Viewer, about, query: &[], body, answer, act }
}

/// What goes on after the answer.
const fn begin(path: &'static str, about: &'static str, act: Handler, body: Shape) -> Route {
    Route { query: LONG, answer: Shape::Hand(openapi::begun), ..operate(path, about, act, body) }
}

const NONE: Shape = Shape::Nothing;

pub(crate) static ROUTES: &[Route] = &[
    get(
        "/v1/overview",
        "The cluster on one screen, problems first",
        read::overview,
        Shape::One(schema::of::<Overview>),
    ),
    get(
        "/v1/problems",
        "What is wrong now, or would show at the next failure",
        read::problems,
        Shape::Many("problems", schema::of::<Trouble>),
    ),
    Route {
        query: &[GROUP, RESOURCE, NODE],
        ..get(
            "/v1/why",
            "Why a group, resource, node or the quorum is as it is",
            read::explain,
            Shape::Hand(openapi::explained),
        )
    },
    Route {
        query: &[
            ("node", "The node that fails"),
            ("group", "The group that moves"),
            ("to", "The node it moves to"),
        ],
        ..get(
            "/v1/what-if",
            "What a failure or a move would cause",
            read::what_if,
            Shape::One(schema::of::<Forecast>),
        )
    },
    get(
        "/v1/cluster",
        "The cluster, its view and its properties",
        read::cluster,
        Shape::Hand(openapi::cluster),
    ),
    patch("/v1/cluster", "Change properties of the cluster", change::set_cluster),
    post(
        "/v1/cluster/upgrade",
        "After an upgrade of all nodes: use the new functional level; cannot be undone",
        change::upgrade_cluster,
        NONE,
    ),
    post(
        "/v1/cluster/shutdown",
        "Take all groups offline, and stop the cluster service on all nodes",
        change::shut_down_cluster,
        NONE,
    ),
    get("/v1/nodes", "All nodes", read::nodes, Shape::Many("nodes", schema::of::<NodeStatus>)),
    get("/v1/nodes/{node}", "One node", read::node, Shape::One(schema::of::<NodeStatus>)),
    patch("/v1/nodes/{node}", "Change properties of a node", change::set_node),
    begin(
        "/v1/nodes/{node}/pause",
        "Place no new groups on the node",
        change::pause_node,
        Shape::One(schema::of::<change::Pause>),
    ),
    operate("/v1/nodes/{node}/resume", "End a pause", change::resume_node, NONE),
    post(
        "/v1/nodes/{node}/evict",
        "Remove a node from the cluster; its groups move first",
        change::evict_node,
        NONE,
    ),
    post("/v1/nodes/{node}/add", "Permit an evicted node to return", change::add_node, NONE),
    get("/v1/groups", "All groups", read::groups, Shape::Many("groups", schema::of::<GroupStatus>)),
    post(
        "/v1/groups",
        "Create an empty group",
        change::create_group,
        Shape::One(schema::of::<change::NewGroup>),
    ),
    get("/v1/groups/{group}", "One group", read::group, Shape::One(schema::of::<GroupStatus>)),
    patch("/v1/groups/{group}", "Change properties of a group", change::set_group),
    delete("/v1/groups/{group}", "Delete an empty group", change::delete_group),
    post(
        "/v1/groups/{group}/rename",
        "Give the group another name",
        change::rename_group,
        Shape::One(schema::of::<change::Rename>),
    ),
    begin("/v1/groups/{group}/online", "Bring the group online", change::group_online, NONE),
    begin("/v1/groups/{group}/offline", "Take the group offline", change::group_offline, NONE),
    begin(
        "/v1/groups/{group}/move",
        "Move the group to another node",
        change::move_group,
        Shape::One(schema::of::<change::Move>),
    ),
    Route {
        query: &[GROUP],
        ..get(
            "/v1/resources",
            "All resources",
            read::resources,
            Shape::Many("resources", schema::of::<ResourceStatus>),
        )
    },
    post(
        "/v1/resources",
        "Create a resource in a group",
        change::create_resource,
        Shape::Hand(openapi::new_resource),
    ),
    get(
        "/v1/resources/{resource}",
        "One resource",
        read::resource,
        Shape::One(schema::of::<ResourceStatus>),
    ),
    patch("/v1/resources/{resource}", "Change properties of a resource", change::set_resource),
    Route {
        query: &[
            DRY_RUN,
            ("force", "true: also one that could not be stopped; what remains of it goes on"),
        ],
        ..delete(
            "/v1/resources/{resource}",
            "Delete a resource that is offline or has failed",
            change::delete_resource,
        )
    },
    post(
        "/v1/resources/{resource}/rename",
        "Give the resource another name",
        change::rename_resource,
        Shape::One(schema::of::<change::Rename>),
    ),
    post(
        "/v1/resources/{resource}/move",
        "Move the offline resource to another group, with all that dependencies connect with it",
        change::move_resource,
        Shape::One(schema::of::<change::ToGroup>),
    ),
    begin(
        "/v1/resources/{resource}/online",
        "Bring the resource online, and what it depends on",
        change::resource_online,
        NONE,
    ),
    begin(
        "/v1/resources/{resource}/offline",
        "Take the resource offline, and what depends on it",
        change::resource_offline,
        NONE,
    ),
    post(
        "/v1/resources/{resource}/fail",
        "Make the resource fail, for a test",
        change::fail_resource,
        NONE,
    ),
    get(
        "/v1/resource-types",
        "All resource types with their properties",
        read::resource_types,
        Shape::Many("resource_types", schema::of::<TypeSchema>),
    ),
    post(
        "/v1/resource-types",
        "Register a resource type by its schema",
        change::add_type,
        Shape::One(schema::of::<TypeSchema>),
    ),
    get(
        "/v1/resource-types/{type}",
        "One resource type",
        read::resource_type,
        Shape::One(schema::of::<TypeSchema>),
    ),
    delete(
        "/v1/resource-types/{type}",
        "Remove a registered type without resources",
        change::remove_type,
    ),
    get(
        "/v1/disks",
        "The disks of the cluster",
        read::disks,
        Shape::Many("disks", schema::of::<Disk>),
    ),
    post(
        "/v1/disks",
        "Add a shared disk, after two nodes have tested that its reservations exclude",
        change::add_disk,
        Shape::One(schema::of::<change::NewDisk>),
    ),
    get("/v1/disks/{disk}", "One disk", read::disk, Shape::One(schema::of::<Disk>)),
    delete(
        "/v1/disks/{disk}",
        "Remove a disk that no resource uses; its content is not changed",
        change::remove_disk,
    ),
    get(
        "/v1/disks/local",
        "All disks of the node that answers",
        read::local_disks,
        Shape::Many("disks", schema::of::<LocalDisk>),
    ),
    get(
        "/v1/mirrors",
        "The mirrored disks",
        read::mirrors,
        Shape::Many("mirrors", schema::of::<MirrorStatus>),
    ),
    get(
        "/v1/mirrors/{disk}",
        "One mirrored disk",
        read::mirror,
        Shape::One(schema::of::<MirrorStatus>),
    ),
    Route {
        query: &[("paths", "true: with loss, round trip and gaps of each path")],
        ..get(
            "/v1/networks",
            "The networks, and the interfaces on them",
            read::networks,
            Shape::Hand(openapi::networks),
        )
    },
    get(
        "/v1/quorum",
        "Who counts, who is there, and which loss ends the quorum",
        read::quorum,
        Shape::One(schema::of::<QuorumExplanation>),
    ),
    Route {
        method: "PATCH",
        ..post(
            "/v1/quorum",
            "Change votes and witness",
            change::set_quorum,
            Shape::One(schema::of::<change::SetQuorum>),
        )
    },
    operate(
        "/v1/quorum/move",
        "Make another member the leader",
        change::move_quorum,
        Shape::One(schema::of::<change::Move>),
    ),
    Route {
        query: EVENTS,
        ..get(
            "/v1/events",
            "Events of all nodes; without 'after' the newest",
            read::events,
            Shape::Hand(openapi::events),
        )
    },
    Route {
        query: STREAM,
        ..own(
            "GET",
            "/v1/events/stream",
            "Events as they happen (server-sent events), from Last-Event-ID or 'after' on",
            Act::Listen,
            NONE,
            Shape::Text("text/event-stream"),
        )
    },
    Route {
        query: &[LIMIT],
        ..get(
            "/v1/incidents",
            "Failovers and moves with the times of their stages, the newest first",
            read::failovers,
            Shape::Hand(openapi::incidents),
        )
    },
    Route {
        query: &[("key", "The key; empty: the root")],
        right: Right::Administrator,
        ..get(
            "/v1/tree",
            "One key of the tree with its values",
            read::tree,
            Shape::One(schema::of::<TreeKey>),
        )
    },
    Route {
        query: &[
            ("key", "The key"),
            ("recursive", "true: all levels"),
            ("after", "Only keys after this one (field next)"),
        ],
        right: Right::Administrator,
        ..get(
            "/v1/tree/keys",
            "The keys below a key",
            read::tree_keys,
            Shape::Hand(openapi::tree_keys),
        )
    },
    post(
        "/v1/tree",
        "Change the tree: all of the operations or none",
        change::change_tree,
        Shape::One(schema::of::<Transaction>),
    ),
    Route {
        right: Right::Administrator,
        ..get("/v1/config", "All groups and resources as one text", read::config, Shape::Text(TOML))
    },
    Route {
        method: "PUT",
        query: &[
            DRY_RUN,
            ("delete", "true: delete what the text does not name"),
            ("force", "true: take back what others have changed since the export"),
        ],
        answer: Shape::Hand(openapi::applied),
        ..post(
            "/v1/config",
            "Make groups and resources as the text says: all of it or nothing",
            change::put_config,
            Shape::Text(TOML),
        )
    },
    own(
        "GET",
        "/v1/operations",
        "Changes that this node follows, the newest first",
        Act::Operations,
        NONE,
        Shape::Hand(openapi::operations),
    ),
    Route {
        query: &[WAIT],
        ..own(
            "GET",
            "/v1/operations/{operation}",
            "One of them",
            Act::Operation,
            NONE,
            Shape::Hand(openapi::operation),
        )
    },
    own(
        "POST",
        "/v1/login",
        "Log in by a token, or as a user of this node; browsers get a cookie",
        Act::LogIn,
        Shape::One(schema::of::<Credentials>),
        Shape::One(schema::of::<LoggedIn>),
    ),
    own(
        "GET",
        "/v1/login",
        "Who is logged in, and until when",
        Act::Who,
        NONE,
        Shape::One(schema::of::<LoggedIn>),
    ),
    own(
        "DELETE",
        "/v1/login",
        "End the session",
        Act::LogOut,
        NONE,
        Shape::One(schema::of::<LoggedIn>),
    ),
    own(
        "POST",
        "/v1/socket",
        "One request of the local socket, as 'wolfpack' sends it after 'wolfpack login'",
        Act::Relay,
        Shape::Hand(openapi::any),
        Shape::Text("application/x-ndjson"),
    ),
    get("/metrics", "Figures for Prometheus", read::figures, Shape::Text(METRICS)),
    own(
        "GET",
        "/v1/openapi.json",
        "This description",
        Act::Describe,
        NONE,
        Shape::Hand(openapi::any),
    ),
];
