//! Tests of what the certificates are good for, with OpenSSL as the judge where it is installed.

use std::process::Command;

use wolfpack_admin::access::Authority;
use wolfpack_admin::remote::{Authorities, First, Opened, Opening};

use super::lab::Lab;
use super::one_group;
use super::remote::{dial, opening};
use crate::authority;

/// Whether curl accepts the API under this name, if it trusts this authority.
fn accepts(lab: &Lab, trusted: &Authority, name: &str) -> bool {
    let file = lab.certificate().with_file_name("trusted.pem");
    std::fs::write(&file, &trusted.certificate).unwrap();
    let (port, mut curl) = (lab.port, Command::new("curl"));
    curl.args([
        "-sf",
        "--noproxy",
        "*",
        "--connect-to",
        &format!("::127.0.0.1:{port}"),
        "--cacert",
    ]);
    curl.arg(file)
        .arg(format!("https://{name}:{port}/v1/openapi.json"))
        .output()
        .unwrap()
        .status
        .success()
}

#[test]
fn the_authority_is_good_for_its_names_alone_and_can_get_more() {
    if Command::new("curl").arg("--version").output().is_err() {
        wolfpack_skip::skip("this needs curl");
        return;
    }
    let lab = Lab::new(one_group);
    let first = lab.authority.clone();
    let names = ["a", "127.0.0.1", "new.example.com", "www.a"];
    let accepted = |trusted: &Authority| names.map(|name| accepts(&lab, trusted, name));
    assert_eq!(accepted(&first), [true, true, false, false]);

    // A thief of the key, who claims a scope that the certificate does not have.
    let claiming = |name: &str| {
        let mut scope = first.scope.clone().unwrap();
        scope.add(name);
        Authority { scope: Some(scope), ..first.clone() }
    };
    for name in ["new.example.com", "www.a"] {
        lab.certify(claiming(name), None);
        assert_eq!(accepted(&first), [true, true, false, false], "{name}");
    }

    let wider = authority::make("demo", claiming("new.example.com")).unwrap();
    assert_eq!((&wider.key, &wider.sessions), (&first.key, &first.sessions));
    lab.certify(wider.clone(), None);
    assert_eq!(accepted(&first), [true, true, false, false]);
    assert_eq!(accepted(&wider), [true, true, true, false]);
    for fingerprint in [first.fingerprint, wider.fingerprint] {
        let login = Opening { fingerprint: Some(fingerprint), ..opening(&lab, First::LogIn) };
        assert!(matches!(dial(&login).1, Opened::Open { login: Some(_), .. }));
    }
}

#[test]
fn a_login_outlasts_the_renewal_of_a_certificate_for_which_authorities_vouch() {
    let lab = Lab::new(one_group);
    let (key, mut params) = (rcgen::KeyPair::generate().unwrap(), authority::issuer("").unwrap());
    params.distinguished_name = authority::named("Example company");
    let file = lab.certificate().with_file_name("company.pem");
    std::fs::write(&file, params.self_signed(&key).unwrap().pem()).unwrap();
    let company = rcgen::Issuer::new(params, key);
    let renew = |name: &str| {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &company).unwrap().pem();
        let own =
            Authority { certificate, key: key.serialize_pem().into(), ..Authority::default() };
        let own = authority::check(own).unwrap();
        lab.certify(lab.authority.clone(), Some(own.clone()));
        Some(own.fingerprint)
    };
    let pinned = Opening { fingerprint: renew("127.0.0.1"), ..opening(&lab, First::LogIn) };
    let vouched = Opening { authorities: Some(Authorities::File(file)), ..pinned.clone() };
    let open = || [&pinned, &vouched].map(|login| matches!(dial(login).1, Opened::Open { .. }));
    assert_eq!(open(), [true, true]);
    renew("127.0.0.1");
    assert_eq!(open(), [false, true]);
    renew("other.example.com");
    assert_eq!(open(), [false, false]);
}
