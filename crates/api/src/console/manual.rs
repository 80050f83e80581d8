//! Serves the manual that the package has installed. It is public, as the console's own files are.

use std::path::{Path, PathBuf};

use http_body_util::{Either, Full};
use hyper::body::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Response, StatusCode};

use super::files::moved;
use crate::server::Body;

const INSTALLED: &str = "/usr/share/doc/wolfpack/html";

/// The site has inline scripts. The sandbox keeps them from the session that the console stores.
const POLICY: &str = "sandbox allow-scripts allow-popups; frame-ancestors 'none'";

const HTML: &str = "text/html; charset=utf-8";

/// The file that `path` names, with its media type. Other names cannot leave the directory.
fn locate(path: &str) -> Option<(PathBuf, &'static str)> {
    let name = path.strip_prefix("/manual/")?;
    let name = if name.is_empty() { "index.html" } else { name };
    let is_plain = |part: &str| {
        let allowed = |c: u8| c.is_ascii_alphanumeric() || b"-_.".contains(&c);
        !part.is_empty() && !part.starts_with('.') && part.bytes().all(allowed)
    };
    let kind = match name.rsplit_once('.')?.1 {
        "html" => HTML,
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        _ => return None,
    };
    name.split('/').all(is_plain).then(|| (Path::new(INSTALLED).join(name), kind))
}

async fn read(path: &str) -> Option<(Vec<u8>, &'static str)> {
    let (file, kind) = locate(path)?;
    let content = tokio::task::spawn_blocking(|| std::fs::read(file)).await.ok()?.ok()?;
    Some((content, kind))
}

/// For a reader in a browser, to whom the API's JSON would mean nothing.
fn not_found() -> String {
    format!(
        "<!doctype html><html lang=en><title>Page not found</title><h1>Page not found</h1>\
        <p>The manual has no such page. Look in its <a href=/manual/>contents</a>.\
        <p>If those are missing too, this node's package manager has left out {INSTALLED}."
    )
}

/// The answer, if a file of the manual is asked for.
pub(crate) async fn page(method: &Method, path: &str) -> Option<Response<Body>> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return None;
    }
    if path == "/manual" {
        return Some(moved("/manual/"));
    }
    if !path.starts_with("/manual/") {
        return None;
    }
    let (status, content, kind) = match read(path).await {
        Some((content, kind)) => (StatusCode::OK, content, kind),
        None => (StatusCode::NOT_FOUND, not_found().into_bytes(), HTML),
    };
    let mut response = Response::new(Either::Left(Full::new(Bytes::from(content))));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_the_site_are_found() {
        let found = |path| locate(path).map(|(file, _)| file);
        assert_eq!(found("/manual/"), Some(Path::new(INSTALLED).join("index.html")));
        assert_eq!(found("/manual/roles/a.html"), Some(Path::new(INSTALLED).join("roles/a.html")));
        for none in ["/manual/../a.html", "/manual//etc/a.html", "/manual/%2e/a.js", "/manual/a.md"]
        {
            assert_eq!(found(none), None, "{none}");
        }
    }

    #[tokio::test]
    async fn a_missing_page_is_answered_for_a_browser() {
        let answer = page(&Method::GET, "/manual/no-such-page").await.unwrap();
        assert_eq!(answer.status(), StatusCode::NOT_FOUND);
        assert_eq!(answer.headers()[header::CONTENT_TYPE], HTML);
        assert!(page(&Method::GET, "/v1/groups").await.is_none());
    }
}
