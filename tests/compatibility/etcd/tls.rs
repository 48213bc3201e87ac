//! The TLS flags of `quorate etcd`, judged by etcd's own client.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_tests::certificates::{Authority, replace};
use quorate_tests::this_test::{assert_names, until};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::members::Kind::{Etcd, Quorate};
use super::members::{Member, cluster, tool};

/// A member whose peer URL is `https`, and the flags that make its client URL `https`.
fn encrypted(name: &str) -> (Member, String) {
    let mut member = Member::new(name);
    member.peer_url = member.peer_url.replace("http:", "https:");
    let url = format!("https://{}", member.gateway.address);
    (
        member,
        format!("--listen-client-urls={url} --advertise-client-urls={url}"),
    )
}

fn can_write(member: &Member, flags: &str) -> Result<(), String> {
    let endpoint = member.gateway.address;
    let put = tool(
        "etcdctl",
        &format!("--endpoints=https://{endpoint} --command-timeout=1s {flags} put key value"),
    );
    put.success.then_some(()).ok_or(put.stderr)
}

fn trusting(certificate: &Path) -> String {
    format!("--cacert={}", certificate.display())
}

#[test]
fn self_signed_members_form_a_cluster_and_keep_their_certificates_until_they_expire() {
    let ((mut a, urls_a), (mut b, urls_b)) = (encrypted("a"), encrypted("b"));
    let common = format!("--auto-tls --peer-auto-tls {}", cluster(&[&a, &b]));
    let flags = format!("{common} {urls_a}");
    let checked = a.refusal(Quorate, &format!("{flags} --check"));
    assert!(checked.success && !a.path("data").exists(), "{checked:?}");
    a.start(Quorate, &flags);
    b.start(Quorate, &format!("{common} {urls_b}"));
    let [certificate, key] =
        ["cert", "key"].map(|it| a.path(&format!("data/fixtures/client/{it}.pem")));
    until(|| can_write(&a, &trusting(&certificate)));
    a.until_logged("--peer-auto-tls");
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o077, 0);

    let copy = a.path("copy.pem");
    fs::copy(&certificate, &copy).unwrap();
    a.start(Quorate, &flags);
    until(|| can_write(&a, &trusting(&copy)));

    a.kill();
    let old_key = KeyPair::generate().unwrap();
    let mut expired = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    expired.not_after = date_time_ymd(2001, 1, 1);
    replace(&certificate, &expired.self_signed(&old_key).unwrap().pem());
    replace(&key, &old_key.serialize_pem());
    fs::remove_file(a.path("data/fixtures/peer/key.pem")).unwrap();
    a.start(Quorate, &flags);
    until(|| can_write(&a, &trusting(&certificate)));
}

#[test]
fn a_migration_keeps_the_certificate_that_etcd_has_generated() {
    let (mut a, urls) = encrypted("a");
    let flags = format!("--auto-tls --peer-auto-tls {urls} {}", cluster(&[&a]));
    let (certificate, copy) = (a.path("data/fixtures/client/cert.pem"), a.path("copy.pem"));
    a.start(Etcd, &flags);
    until(|| can_write(&a, &trusting(&certificate)));
    fs::copy(&certificate, &copy).unwrap();
    a.start(Quorate, &flags);
    until(|| can_write(&a, &trusting(&copy)));
}

#[test]
fn allowed_names_in_the_configuration_file_apply_to_their_own_port() {
    let (mut a, _) = encrypted("a");
    let authority = Authority::new(&a.path(""), "ca");
    for name in ["server", "friend"] {
        authority.issue(name, &["127.0.0.1"], &a.path(&format!("{name}.pem")));
    }
    let (client, peer) = (a.gateway.address, &a.peer_url);
    let files = "cert-file: server.pem, key-file: server.pem, trusted-ca-file: ca.pem";
    let file = format!(
        "data-dir: data\nlisten-client-urls: https://{client}\nlisten-peer-urls: {peer}\n\
         initial-advertise-peer-urls: {peer}\n\
         client-transport-security: {{{files}, allowed-cn: [other, friend]}}\n\
         peer-transport-security: {{{files}, allowed-cn: [server]}}\n"
    );
    fs::write(a.path("etcd.yaml"), file).unwrap();
    a.start(Quorate, "--config-file=etcd.yaml");
    let writes_as = |name: &str| {
        let file = a.path(name).display().to_string();
        can_write(
            &a,
            &format!(
                "{} --cert={file} --key={file}",
                trusting(authority.certificate())
            ),
        )
    };
    until(|| writes_as("friend.pem"));
    writes_as("server.pem").unwrap_err();
}

#[test]
fn a_protection_that_self_signed_certificates_cannot_give_is_refused() {
    let (a, urls) = encrypted("a");
    for flag in [
        "--peer-client-cert-auth",
        "--peer-trusted-ca-file=ca.pem",
        "--peer-crl-file=crl",
        "--peer-cert-allowed-cn=a",
        "--peer-cert-allowed-hostname=a",
        "--client-cert-auth",
        "--client-crl-file=crl",
        "--client-cert-allowed-hostname=a",
        "--self-signed-cert-validity=0",
    ] {
        let refused = a.refusal(
            Quorate,
            &format!("--auto-tls --peer-auto-tls {urls} {flag}"),
        );
        assert_eq!(refused.code, Some(2), "{flag}: {refused:?}");
        assert_names(&refused.stderr, &[flag.split('=').next().unwrap()]);
    }
}
