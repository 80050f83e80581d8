//! The route table: the single source for the server, the OpenAPI document and the tests.

use wolfpack_types::caller::Right;

use crate::answer::{Answer, Context};
use crate::call::Call;
use crate::problem::Problem;
use crate::{change, change_mirror, config, jobs, notifications, read, tokens};

/// The description of the API, as the tests of `openapi.rs` generate it.
pub(crate) const DESCRIPTION: &str = include_str!("../openapi.json");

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
    /// For load balancers, so without a token.
    Health,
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
    pub(crate) query: &'static [Parameter],
    pub(crate) act: Act,
}

const DRY_RUN: Parameter = ("dry_run", "true: check it and answer, but change nothing");
const WAIT: Parameter = ("wait", "Seconds to wait for the end, up to 600");
const CHANGE: &[Parameter] = &[DRY_RUN];
const LONG: &[Parameter] = &[DRY_RUN, WAIT];
const CONFIG: &[Parameter] = &[
    DRY_RUN,
    ("delete", "true: delete what the text does not name"),
    ("force", "true: take back what others have changed since the export"),
];
const PLAIN_SERVER: Parameter =
    ("to", "The node that gets the newest data, and runs the application by itself");
const KEEP_ADDRESS: Parameter = ("keep_address", "true: the group's address stays on that node");
const LIMIT: Parameter = ("limit", "How many at most, up to 1000");
const KIND: Parameter = ("kind", "Only these kinds (kind.event), separated by commas");
const SEVERITY: Parameter = ("severity", "At least this severity: info, warning or error");
const GROUP: Parameter = ("group", "Only of this group");
const RESOURCE: Parameter = ("resource", "Only of this resource");
const NETWORK: Parameter = ("network", "Only of this network");
const NODE: Parameter = ("node", "Only of this node, or about it");
const AFTER: Parameter =
    ("after", "Only events after this place (field next, or the id of an event); empty: all");
const BEFORE: Parameter = ("before_us", "Only events before this time, in microseconds since 1970");
const EVENTS: &[Parameter] =
    &[AFTER, BEFORE, LIMIT, KIND, SEVERITY, GROUP, RESOURCE, NETWORK, NODE];
const STREAM: &[Parameter] = &[AFTER, KIND, SEVERITY, GROUP, RESOURCE, NETWORK, NODE];

const fn get(path: &'static str, act: Handler) -> Route {
    own("GET", path, Act::Read(act))
}

/// A question that only administrators may ask.
const fn private(path: &'static str, act: Handler) -> Route {
    Route { right: Right::Administrator, ..get(path, act) }
}

const fn post(path: &'static str, act: Handler) -> Route {
    Route { right: Right::Administrator, query: CHANGE, ..own("POST", path, Act::Change(act)) }
}

/// Operators set maintenance, administrators everything.
const fn patch(path: &'static str, act: Handler) -> Route {
    Route { method: "PATCH", ..operate(path, act) }
}

const fn delete(path: &'static str, act: Handler) -> Route {
    Route { method: "DELETE", ..post(path, act) }
}

/// A change that operators may make.
const fn operate(path: &'static str, act: Handler) -> Route {
    Route { right: Right::Operator, ..post(path, act) }
}

/// A route that the server serves itself.
const fn own(method: &'static str, path: &'static str, act: Act) -> Route {
    Route { method, path, right: Right::Viewer, query: &[], act }
}

/// A change that continues after the answer.
const fn begin(path: &'static str, act: Handler) -> Route {
    Route { query: LONG, ..operate(path, act) }
}

/// A new route also needs a row in `openapi/endpoints.rs`.
pub(crate) static ROUTES: &[Route] = &[
    get("/v1/overview", read::overview),
    get("/v1/problems", read::problems),
    Route { query: &[GROUP, RESOURCE, NODE], ..get("/v1/why", read::explain) },
    Route {
        query: &[
            ("node", "The node that fails"),
            ("group", "The group that moves"),
            ("to", "The node it moves to"),
            ("site", "The site that fails"),
        ],
        ..get("/v1/what-if", read::what_if)
    },
    get("/v1/cluster", read::cluster),
    patch("/v1/cluster", change::set_cluster),
    post("/v1/cluster/upgrade", change::upgrade_cluster),
    post("/v1/cluster/shutdown", change::shut_down_cluster),
    get("/v1/nodes", read::nodes),
    get("/v1/nodes/{node}", read::node),
    patch("/v1/nodes/{node}", change::set_node),
    begin("/v1/nodes/{node}/pause", change::pause_node),
    operate("/v1/nodes/{node}/resume", change::resume_node),
    post("/v1/nodes/{node}/evict", change::evict_node),
    post("/v1/nodes/{node}/add", change::add_node),
    get("/v1/groups", read::groups),
    post("/v1/groups", change::create_group),
    get("/v1/groups/{group}", read::group),
    patch("/v1/groups/{group}", change::set_group),
    delete("/v1/groups/{group}", change::delete_group),
    post("/v1/groups/{group}/rename", change::rename_group),
    begin("/v1/groups/{group}/online", change::group_online),
    begin("/v1/groups/{group}/offline", change::group_offline),
    Route {
        query: &[
            DRY_RUN,
            WAIT,
            ("force", "true: also to a node that lacks something of the group"),
        ],
        ..begin("/v1/groups/{group}/move", change::move_group)
    },
    Route { query: &[GROUP], ..get("/v1/resources", read::resources) },
    post("/v1/resources", change::create_resource),
    get("/v1/resources/{resource}", read::resource),
    patch("/v1/resources/{resource}", change::set_resource),
    Route {
        query: &[
            DRY_RUN,
            ("force", "true: also one that could not be stopped; what remains of it goes on"),
        ],
        ..delete("/v1/resources/{resource}", change::delete_resource)
    },
    post("/v1/resources/{resource}/rename", change::rename_resource),
    post("/v1/resources/{resource}/move", change::move_resource),
    begin("/v1/resources/{resource}/online", change::resource_online),
    begin("/v1/resources/{resource}/offline", change::resource_offline),
    post("/v1/resources/{resource}/fail", change::fail_resource),
    Route {
        query: &[("node", "On this node, and not on its owner")],
        ..private("/v1/resources/{resource}/output", read::output)
    },
    get("/v1/resource-types", read::resource_types),
    post("/v1/resource-types", change::add_type),
    get("/v1/resource-types/{type}", read::resource_type),
    delete("/v1/resource-types/{type}", change::remove_type),
    get("/v1/disks", read::disks),
    post("/v1/disks", change::add_disk),
    get("/v1/disks/{disk}", read::disk),
    delete("/v1/disks/{disk}", change::remove_disk),
    get("/v1/disks/local", read::local_disks),
    get("/v1/mirrors", read::mirrors),
    post("/v1/mirrors", change_mirror::create),
    get("/v1/mirrors/{disk}", read::mirror),
    Route { method: "PATCH", ..post("/v1/mirrors/{disk}", change_mirror::set) },
    delete("/v1/mirrors/{disk}", change_mirror::remove),
    post("/v1/mirrors/{disk}/grow", change_mirror::grow),
    post("/v1/mirrors/{disk}/replace", change_mirror::replace),
    post("/v1/mirrors/{disk}/verify", change_mirror::verify),
    post("/v1/mirrors/{disk}/choose", change_mirror::choose),
    Route {
        query: &[("paths", "true: with loss, round trip and gaps of each path")],
        ..get("/v1/networks", read::networks)
    },
    get("/v1/quorum", read::quorum),
    Route { method: "PATCH", ..post("/v1/quorum", change::set_quorum) },
    operate("/v1/quorum/move", change::move_quorum),
    Route { query: EVENTS, ..get("/v1/events", read::events) },
    Route { query: STREAM, ..own("GET", "/v1/events/stream", Act::Listen) },
    Route { query: &[LIMIT], ..get("/v1/incidents", read::failovers) },
    Route {
        query: &[("key", "The key; empty: the root")],
        right: Right::Administrator,
        ..get("/v1/tree", read::tree)
    },
    Route {
        query: &[
            ("key", "The key"),
            ("recursive", "true: all levels"),
            ("after", "Only keys after this one (field next)"),
        ],
        right: Right::Administrator,
        ..get("/v1/tree/keys", read::tree_keys)
    },
    post("/v1/tree", change::change_tree),
    private("/v1/config", config::get_text),
    Route { method: "PUT", query: CONFIG, ..post("/v1/config", config::put_text) },
    private("/v1/config.json", config::get_json),
    Route { method: "PUT", query: CONFIG, ..post("/v1/config.json", config::put_json) },
    private("/v1/tokens", tokens::list),
    post("/v1/tokens", tokens::create),
    delete("/v1/tokens/{token}", tokens::revoke),
    delete("/v1/sessions/{user}", tokens::end_sessions),
    get("/v1/receivers", notifications::list),
    post("/v1/receivers", notifications::add),
    delete("/v1/receivers/{receiver}", notifications::remove),
    post("/v1/receivers/{receiver}/test", notifications::test),
    private("/v1/receivers/{receiver}/test", notifications::tested),
    operate("/v1/problems/acknowledge", notifications::acknowledge),
    operate("/v1/problems/mute", notifications::mute),
    post("/v1/groups/{group}/choose", change_mirror::choose_replica),
    operate("/v1/groups/{group}/standby", change_mirror::switch_standby),
    post("/v1/groups/{group}/rebuild", change_mirror::rebuild_standby),
    post("/v1/groups/{group}/restart", jobs::restart_group),
    post("/v1/groups/{group}/restore", jobs::restore_group),
    post("/v1/groups/{group}/upgrade", jobs::upgrade_group),
    private("/v1/roles", jobs::roles),
    post("/v1/roles", jobs::create_role),
    post("/v1/roles/{group}/check", jobs::check_role),
    Route { method: "PATCH", ..post("/v1/roles/{group}", jobs::set_role) },
    Route {
        query: &[DRY_RUN, PLAIN_SERVER, KEEP_ADDRESS],
        ..delete("/v1/roles/{group}", jobs::remove_role)
    },
    post("/v1/roles/{group}/parts", jobs::add_role),
    Route {
        query: &[DRY_RUN, PLAIN_SERVER],
        ..delete("/v1/roles/{group}/parts/{part}", jobs::remove_role)
    },
    post("/v1/updates", jobs::update_nodes),
    post("/v1/nodes/{node}/leave", jobs::leave_node),
    post("/v1/drills", jobs::drill),
    private("/v1/jobs", jobs::list),
    private("/v1/jobs/{job}", jobs::one),
    post("/v1/jobs/cancel", jobs::cancel),
    own("GET", "/v1/health", Act::Health),
    own("GET", "/v1/operations", Act::Operations),
    Route { query: &[WAIT], ..own("GET", "/v1/operations/{operation}", Act::Operation) },
    own("POST", "/v1/login", Act::LogIn),
    own("GET", "/v1/login", Act::Who),
    own("DELETE", "/v1/login", Act::LogOut),
    own("POST", "/v1/socket", Act::Relay),
    get("/metrics", read::figures),
    own("GET", "/v1/openapi.json", Act::Describe),
    own("GET", "/openapi.json", Act::Describe),
];
