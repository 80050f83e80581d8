//! Maps a request's path to its route. Pure.

use crate::call::decode;
use crate::console;
use crate::problem::{Kind, Problem};
use crate::routes::{ROUTES, Route};

/// What stands in the braces of a path, if it fits.
fn names<'a>(template: &str, path: &'a str) -> Option<Vec<&'a str>> {
    let mut template = template.split('/');
    let mut path = path.split('/');
    let mut names = Vec::new();
    loop {
        match (template.next(), path.next()) {
            (None, None) => return Some(names),
            (Some(part), Some(name)) if part.starts_with('{') => names.push(name),
            (Some(part), Some(same)) if part == same => {}
            _ => return None,
        }
    }
}

/// The route of a request, with the names in its path.
///
/// # Errors
/// There is none, or it has other methods.
pub(crate) fn find(method: &str, path: &str) -> Result<(&'static Route, Vec<String>), Problem> {
    // The answer to HEAD is that to GET without its body.
    let method = if method == "HEAD" { "GET" } else { method };
    let all = || ROUTES.iter().chain(console::ROUTES);
    let fitting = || all().filter_map(|route| Some((route, names(route.path, path)?)));
    // What is written out goes before a name.
    let Some(least) = fitting().map(|(_, names)| names.len()).min() else {
        let what = format!("there is nothing at '{}'", path.escape_debug());
        return Err(Problem::new(Kind::Unknown, what, "see /v1/openapi.json"));
    };
    let mut fitting = fitting().filter(|(_, names)| names.len() == least);
    if let Some((route, names)) = fitting.find(|(route, _)| route.method == method) {
        let names = names.into_iter().map(|name| decode(name, false));
        return Ok((route, names.collect::<Result<_, _>>()?));
    }
    let what = format!("this address has no method {}", method.escape_debug());
    Err(Problem::new(Kind::Method, what, format!("it has {}", methods(path))))
}

/// The methods of an address, for the header of a refusal.
pub(crate) fn methods(path: &str) -> String {
    let all = ROUTES.iter().chain(console::ROUTES);
    let fitting = all.filter_map(|route| Some((route.method, names(route.path, path)?.len())));
    let least = fitting.clone().map(|(_, names)| names).min();
    let own = fitting.filter(|(_, names)| Some(*names) == least);
    own.map(|(method, _)| method).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_find_their_routes() {
        let found = |method, path| find(method, path).map(|(route, names)| (route.path, names));
        assert_eq!(found("GET", "/v1/groups").unwrap(), ("/v1/groups", vec![]));
        let (path, names) = found("HEAD", "/v1/groups/a%2Fb%20%3Cb%3E").unwrap();
        assert_eq!((path, names), ("/v1/groups/{group}", vec!["a/b <b>".to_owned()]));
        // 'local' is no disk here.
        assert_eq!(found("GET", "/v1/disks/local").unwrap().0, "/v1/disks/local");
        assert_eq!(found("PUT", "/v1/groups").unwrap_err().kind, Kind::Method);
        assert_eq!(methods("/v1/groups"), "GET, POST");
        assert_eq!(methods("/v1/disks/local"), "GET");
        for nothing in ["/", "/v1/groups/", "/v2/groups", "/v1/groups/a/b/c", "//v1/groups", ""] {
            let problem = found("GET", nothing).err();
            // An empty name is none of a group: the service says so.
            assert!(
                nothing.ends_with("groups/") || problem.is_some_and(|p| p.kind == Kind::Unknown)
            );
        }
        assert_eq!(found("GET", "/v1/groups/%ff").unwrap_err().kind, Kind::Malformed);
    }

    #[test]
    fn no_two_routes_are_one() {
        for (i, one) in ROUTES.iter().enumerate() {
            let same = |other: &&Route| (other.method, other.path) == (one.method, one.path);
            assert!(
                !ROUTES[i + 1..].iter().any(|other| same(&other)),
                "{} {}",
                one.method,
                one.path
            );
        }
    }
}
