//! Makes the cluster's certificate authority, and checks an administrator's own certificate. The command line has no
//! TLS, and has this program do both.

use std::time::UNIX_EPOCH;

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, GeneralSubtree,
    IsCa, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};
use wolfpack_admin::access::{Authority, Scope};
use wolfpack_insight::clock;
use wolfpack_types::tree::Bytes;

use crate::tls::{TlsError, fingerprint, identity, server_config};

/// What the name of a cluster's authority begins with.
pub(crate) const AUTHORITY: &str = "Wolfpack cluster ";
/// Earlier certificates of the authority that are kept. Each is sent in every handshake.
const EARLIER_MAX: usize = 16;

/// What every certificate of the authority says of its issuer: the same for the same cluster, whoever signs.
pub(crate) fn issuer(cluster: &str) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new([])?;
    params.distinguished_name = named(&format!("{AUTHORITY}{cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    // Whoever trusts it does so by its fingerprint, and would have to again.
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2099, 1, 1);
    Ok(params)
}

pub(crate) fn named(name: &str) -> DistinguishedName {
    let mut all = DistinguishedName::new();
    all.push(DnType::CommonName, name);
    all
}

/// Makes an authority for `wanted.scope`. If `wanted` has a certificate, its keys stay, so that clients which trust
/// that certificate go on working with the names that it covers.
///
/// # Errors
/// A name cannot stand in a certificate.
pub(crate) fn make(cluster: &str, mut wanted: Authority) -> Result<Authority, TlsError> {
    let key = if wanted.certificate.is_empty() {
        wanted.sessions = wanted
            .scope
            .as_ref()
            .map(|_| random(32))
            .transpose()?
            .map(|k| Bytes(k).to_string().into());
        KeyPair::generate()?
    } else {
        wanted.earlier.insert(0, wanted.certificate.clone());
        wanted.earlier.truncate(EARLIER_MAX);
        KeyPair::from_pem(wanted.key.expose())?
    };
    let mut params = issuer(cluster)?;
    params.name_constraints = wanted.scope.as_ref().map(constraints);
    // Firefox refuses two certificates of one issuer with one number.
    params.serial_number = Some(random(16)?.into());
    let certificate = params.self_signed(&key)?;
    let fingerprint = fingerprint(certificate.der());
    Ok(Authority {
        certificate: certificate.pem(),
        key: key.serialize_pem().into(),
        fingerprint,
        ..wanted
    })
}

fn random(count: usize) -> Result<Vec<u8>, TlsError> {
    let mut bytes = vec![0; count];
    getrandom::fill(&mut bytes).map_err(|e| TlsError(e.to_string()))?;
    Ok(bytes)
}

fn constraints(scope: &Scope) -> NameConstraints {
    let networks = scope.networks().map(|(address, prefix)| {
        GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(address, prefix))
    });
    let names = scope.names().map(|name| GeneralSubtree::DnsName(name.to_owned()));
    // A name permits all below it, and a node may be called `app` or `dev`, like a top-level domain.
    let below = scope.names().filter(|name| !name.contains('.')).map(|name| format!(".{name}"));
    let below = below.filter(|below| !scope.names().any(|name| name.ends_with(below)));
    NameConstraints {
        permitted_subtrees: names.chain(networks).collect(),
        excluded_subtrees: below.map(GeneralSubtree::DnsName).collect(),
    }
}

/// An administrator's own certificate with its fingerprint and end, if it can be used now.
pub(crate) fn check(own: Authority) -> Result<Authority, TlsError> {
    let (chain, key) = identity(&own)?;
    let first = chain.first().ok_or_else(|| TlsError("the file has no certificate".into()))?;
    let (_, parsed) = x509_parser::parse_x509_certificate(first)
        .map_err(|e| TlsError(format!("the certificate: {e}")))?;
    let validity = parsed.validity();
    let [begins_s, ends_s] = [validity.not_before, validity.not_after]
        .map(|time| u64::try_from(time.timestamp()).unwrap_or(0));
    let date = |at_s: u64| clock::date(at_s.saturating_mul(clock::SECOND));
    let now_s = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    if now_s >= ends_s {
        return Err(TlsError(format!("the certificate has expired on {}", date(ends_s))));
    }
    if now_s < begins_s {
        return Err(TlsError(format!("the certificate is not valid before {}", date(begins_s))));
    }
    let fingerprint = fingerprint(first);
    server_config((chain, key))?;
    Ok(Authority { fingerprint, ends_s: Some(ends_s), ..own })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(from: i32, to: i32) -> Authority {
        let (key, mut params) = (KeyPair::generate().unwrap(), issuer("own").unwrap());
        (params.not_before, params.not_after) =
            (date_time_ymd(from, 1, 1), date_time_ymd(to, 1, 1));
        let certificate = params.self_signed(&key).unwrap().pem();
        Authority { certificate, key: key.serialize_pem().into(), ..Authority::default() }
    }

    #[test]
    fn a_certificate_needs_its_own_key_and_must_be_valid_today() {
        let one = own(2020, 2100);
        assert_eq!(check(one.clone()).unwrap().ends_s, Some(4_102_444_800));
        for (wrong, why) in [
            (Authority { key: own(2020, 2100).key, ..one.clone() }, "key"),
            (Authority { certificate: String::new(), ..one.clone() }, "no certificate"),
            (Authority { certificate: one.certificate[..200].to_owned(), ..one }, "certificate"),
            (own(2020, 2021), "has expired on 202"),
            (own(2099, 2100), "not valid before 209"),
        ] {
            let said = check(wrong).unwrap_err().to_string();
            assert!(said.contains(why), "{said}");
        }
    }
}
