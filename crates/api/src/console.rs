//! The web console: pages that the browser renders from the responses of this node's API.
//!
//! The page files are embedded in the program. Data that they need beyond the regular API responses
//! is assembled here, in testable functions. Their changes use the same routes as any other
//! client's.

mod check;
mod create;
mod files;
mod losses;
mod manual;
mod screen;
mod validate;

use wolfpack_types::caller::Right;

use crate::answer::{Answer, Context};
use crate::call::Call;
use crate::problem::Problem;
use crate::routes::{Act, Parameter, Route};

pub(crate) use files::file;
pub(crate) use manual::page as manual_page;

const fn get(
    path: &'static str,
    query: &'static [Parameter],
    handler: fn(&Context, &Call) -> Result<Answer, Problem>,
) -> Route {
    Route { method: "GET", path, right: Right::Viewer, query, act: Act::Read(handler) }
}

/// What only the pages ask. It belongs to them, and changes with them: the description of the API does not have it.
pub(crate) static ROUTES: &[Route] = &[
    Route { method: "POST", act: Act::ByLink, ..get("/console/login", &[], screen::screen) },
    get("/console/screen", &[], screen::screen),
    get("/console/losses", &[], losses::losses),
    get("/console/check", &[], check::check),
    get("/console/history", &[], crate::history::samples),
    get("/console/outages", &[], crate::history::outages),
    get("/console/addresses", &[], screen::addresses),
    Route { right: Right::Operator, ..get("/console/validate", &[], validate::validate) },
    get("/console/last-start", &[("group", "The group")], screen::last_start),
    Route {
        method: "POST",
        right: Right::Administrator,
        act: Act::Change(create::group),
        ..get("/console/groups", &[("dry_run", "true: only check it")], create::group)
    },
];
