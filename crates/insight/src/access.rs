//! Reads the Cluster API's settings and tokens from the cluster database, and says what is wrong with them.

use wolfpack_admin::access::{
    ACCESS_KEY, API_KEY, AUTHORITY_KEY, Access, ApiStatus, CERTIFICATE_KEY, NOTICE_S,
};
use wolfpack_admin::api::{ErrorKind, Reply, Request};
use wolfpack_client::ClientError;
use wolfpack_types::tree::TreeKey;

use crate::problems::{Code, Problem};
use crate::{Service, clock};

/// Reads them; what was never set is as it is by default.
///
/// # Errors
/// As [`Service::ask`].
pub fn read(service: &Service) -> Result<Access, ClientError> {
    let mut all: Vec<TreeKey> = Vec::new();
    loop {
        let after = all.last().map(|key| key.key.clone());
        let request = Request::TreeList { key: ACCESS_KEY.to_owned(), recursive: true, after };
        match service.ask(&request) {
            Ok(Reply::TreeKeys { keys, more }) => {
                all.extend(keys);
                if !more {
                    return Ok(Access::read(&all));
                }
            }
            Ok(other) => return Err(ClientError::Unexpected { got: format!("{other:?}") }),
            // Nobody has ever set anything.
            Err(ClientError::Refused(refusal)) if refusal.kind == ErrorKind::Unknown => {
                return Ok(Access::default());
            }
            Err(e) => return Err(e),
        }
    }
}

/// The settings and certificates alone, which a viewer may read.
///
/// # Errors
/// As [`Service::ask`].
pub fn read_public(service: &Service) -> Result<Access, ClientError> {
    let mut client = service.connect()?;
    let mut all = Vec::new();
    for key in [API_KEY, AUTHORITY_KEY, CERTIFICATE_KEY] {
        match client.request(&Request::TreeGet { key: key.into(), name: None }) {
            Ok(Reply::TreeKey(key)) => all.push(key),
            Ok(other) => return Err(ClientError::Unexpected { got: format!("{other:?}") }),
            Err(ClientError::Refused(refusal)) if refusal.kind == ErrorKind::Unknown => {}
            Err(e) => return Err(e),
        }
    }
    Ok(Access::read(&all))
}

/// As [`read`], with the private keys for TLS. Only root and the API's process get them.
///
/// # Errors
/// As [`Service::ask`].
pub fn read_with_keys(service: &Service) -> Result<Access, ClientError> {
    let mut access = read(service)?;
    match service.ask(&Request::ApiKeys)? {
        Reply::ApiKeys(keys) => access.unlock(keys),
        other => return Err(ClientError::Unexpected { got: format!("{other:?}") }),
    }
    Ok(access)
}

/// What keeps clients from the API, now or soon.
pub(crate) fn problems(api: &ApiStatus, now_s: u64) -> Vec<Problem> {
    let ends = |ends_s: u64| {
        let tense = if now_s < ends_s { "expires" } else { "has expired" };
        format!("{tense} on {}", clock::date(ends_s.saturating_mul(clock::SECOND)))
    };
    let mut out = Vec::new();
    for (node, why) in api.nodes.iter().filter(|(_, why)| !why.is_empty()) {
        let what = format!("the Cluster API cannot listen on node '{node}': {why}");
        out.push(Code::ApiDown.warning(
            &[node],
            what,
            "'wolfpack api enable' takes another --port or --listen",
        ));
    }
    if let Some(end) = api.certificate_ends_s.filter(|&end| end <= now_s + NOTICE_S) {
        let advice = "run 'wolfpack api enable' with a new --certificate, or --cluster-certificate";
        let what = format!("the certificate of the Cluster API {}", ends(end));
        out.push(Code::CertificateExpires.warning(&[], what, advice));
    }
    // One that has long expired is missed by no program.
    let mut due: Vec<_> =
        api.tokens_end_s.iter().filter(|(_, end)| end.abs_diff(now_s) <= NOTICE_S).collect();
    due.retain(|(name, _)| !api.short_lived.contains(name));
    due.sort_by_key(|(_, end)| **end);
    for (name, end) in due {
        let advice = format!(
            "give its program a new one ('wolfpack access create'), then run 'wolfpack access remove {name}'"
        );
        out.push(Code::TokenExpires.warning(
            &[name],
            format!("token '{name}' {}", ends(*end)),
            advice,
        ));
    }
    if !api.uncovered.is_empty() {
        let what = format!("the API's certificates lack the names {}", api.uncovered.join(", "));
        let advice = "run 'wolfpack api enable' on a node; clients that use these names then need the \
                      new 'wolfpack api certificate'";
        out.push(Code::CertificateNames.warning(&[], what, advice));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_certificates_are_announced_before_they_expire() {
        const END: u64 = 20_000 * clock::DAY_SECONDS + 43_200;
        let tokens_end_s =
            [("ci".into(), END + 1), ("wall".into(), END), ("job".into(), END - 1)].into();
        let api = ApiStatus {
            tokens_end_s,
            short_lived: vec!["job".into()],
            certificate_ends_s: Some(END),
            ..ApiStatus::default()
        };
        let said = |now_s| problems(&api, now_s).into_iter().map(|p| p.what).collect::<Vec<_>>();
        assert!(said(END - NOTICE_S - 1).is_empty());
        let soon = said(END - 1);
        assert!(
            soon[0].contains("certificate") && soon[0].contains("expires on 2024-10-0"),
            "{soon:?}"
        );
        assert!(
            soon[1].starts_with("token 'wall' expires") && soon[2].contains("'ci'"),
            "{soon:?}"
        );
        let late = said(END + 2 * NOTICE_S);
        assert!(late.len() == 1 && late[0].contains("has expired"), "{late:?}");
    }
}
