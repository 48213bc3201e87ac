//! The rules against what Java says of the same certificates: `samples/make` has asked it.

use std::collections::BTreeMap;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType, IsCa, Issuer,
    KeyPair, SanType,
};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

use crate::der::{element, tag};
use crate::path::{Rules, webpki_path};
use crate::{Certificate, Purpose, Reason, Refusal, Trust, Unsafe};

mod encodings;

/// The beginning of 2030, when those have expired that should have.
const NOW: u64 = 1_893_456_000;

const REFUSED: Unsafe = Unsafe::Refused {
    setting: "a setting",
};

struct Samples(BTreeMap<&'static str, CertificateDer<'static>>);

impl Samples {
    fn read() -> Self {
        let text = include_str!("samples/certificates.pem");
        let names = text.lines().filter_map(|line| line.strip_prefix("# "));
        let certificates = CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap);
        Self(names.zip(certificates).collect())
    }

    fn named(&self, names: &str) -> Vec<CertificateDer<'static>> {
        names.split('+').map(|name| self.0[name].clone()).collect()
    }

    fn judge(
        &self,
        shown: &str,
        trusted: &str,
        purpose: Purpose,
        takes_unsafe: bool,
    ) -> Result<(), Refusal> {
        let not_safe = match takes_unsafe {
            true => Unsafe::Believed,
            false => REFUSED,
        };
        let trust = Trust::new(self.named(trusted), not_safe);
        let shown = self.named(shown);
        let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
        trust.check(&shown[0], &shown[1..], purpose, now)
    }
}

#[test]
fn java_and_we_believe_the_same_certificates() {
    /// Of a kind that cannot be calculated with here.
    const UNSUPPORTED: [&str; 2] = ["short-key", "key-448"];
    /// Believed by version 0.1.0, so ensembles may have them. They let in nobody whom no authority has vouched for: it only
    /// meant the key for other uses, or has constraints on hosts where the common name is no host's.
    const HARMLESS: [(&str, Purpose); 7] = [
        ("key-enciphers", Purpose::Client),
        ("key-enciphers", Purpose::Server),
        ("key-certifies", Purpose::Client),
        ("key-certifies", Purpose::Server),
        ("netscape-client", Purpose::Server),
        ("netscape-server", Purpose::Client),
        ("common-name+domain", Purpose::Client),
    ];

    let samples = Samples::read();
    let mut differences = Vec::new();
    for line in include_str!("samples/verdicts").lines() {
        let words: Vec<&str> = line.split(' ').collect();
        for (purpose, said) in [(Purpose::Client, words[2]), (Purpose::Server, words[3])] {
            let is_believed = said == "yes" && !UNSUPPORTED.contains(&words[0])
                || HARMLESS.contains(&(words[0], purpose));
            let judged = samples.judge(words[0], words[1], purpose, true);
            if judged.is_ok() != is_believed {
                differences.push(format!("{line}: {purpose:?}: {judged:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn webpki_verifies_ordinary_chains_but_cannot_override_a_refusal() {
    fn parse<'a>(all: &'a [CertificateDer<'_>]) -> Vec<Certificate<'a>> {
        all.iter()
            .map(|it| Certificate::parse(it).unwrap())
            .collect()
    }
    let samples = Samples::read();
    let rules = Rules {
        purpose: Purpose::Server,
        now: NOW.cast_signed(),
        takes_unsafe: false,
    };
    for (names, by_webpki, is_accepted) in [
        ("plain", true, true),
        ("by-further+middle+further", true, true),
        ("by-middle+root+middle", true, true),
        ("version-1", false, true),
        ("authority", false, true),
        // A chain that branches never reaches webpki.
        ("by-middle+middle+middle", false, true),
        ("by-no-signer+no-signer", true, false),
        ("key-448", true, false),
        ("expired", false, false),
    ] {
        let (chain, trusted) = (samples.named(names), samples.named("root"));
        let chain = parse(&chain);
        let path = webpki_path(rules, chain[0], &chain[1..], &parse(&trusted));
        let verdict = samples.judge(names, "root", Purpose::Server, false);
        assert_eq!(
            (path.is_some(), verdict.is_ok()),
            (by_webpki, is_accepted),
            "{names}"
        );
    }
}

#[test]
fn what_others_can_forge_or_an_authority_forbids_is_believed_only_if_asked_for() {
    let samples = Samples::read();
    let mut refused = Vec::new();
    for line in include_str!("samples/verdicts").lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let judge = |takes_unsafe| samples.judge(words[0], words[1], Purpose::Server, takes_unsafe);
        if let (Ok(()), Err(refusal)) = (judge(true), judge(false)) {
            refused.push((words[0], refusal.to_string()));
        }
    }
    let weak = "SHA-1 or with a key shorter than 2048 bits";
    let expected = [
        ("rsa-sha1", weak),
        ("by-short-root", weak),
        ("prime256v1-sha1", weak),
        ("secp384r1-sha1", weak),
        ("secp521r1-sha1", weak),
        (
            "by-for-clients-only+for-clients-only",
            "whose own extendedKeyUsage",
        ),
        ("by-middle-sha1+middle-sha1", weak),
        ("by-domain-root", "nameConstraints"),
    ];
    let names =
        |all: &[(&'static str, String)]| all.iter().map(|(name, _)| *name).collect::<Vec<_>>();
    assert_eq!(names(&refused), expected.map(|(name, _)| name));
    for ((name, said), (_, reason)) in refused.iter().zip(expected) {
        assert!(said.contains(reason), "{name}: {said}");
        let way_out = "a setting)";
        assert!(said.ends_with(way_out), "{name}: {said}");
    }
}

#[test]
fn a_refusal_names_the_certificate_and_says_what_to_do() {
    let samples = Samples::read();
    for (shown, trusted, begin, advice) in [
        (
            "by-middle",
            "root",
            "the certificate of CN=by-middle,O=Example is signed by CN=middle,O=Example",
            "trust store",
        ),
        (
            "plain",
            "namesake",
            "the certificate of CN=plain,O=Example has a signature that does not match",
            "trust store",
        ),
        (
            "expired",
            "root",
            "the certificate of CN=expired,O=Example expired ",
            "renew it",
        ),
        (
            "for-clients",
            "root",
            "the certificate of CN=for-clients,O=Example is not valid for servers",
            "serverAuth",
        ),
        (
            "unknown-critical",
            "root",
            "the certificate of CN=unknown-critical,O=Example has an unsupported critical",
            "1.2.3.4.5",
        ),
        (
            "rsa-md5",
            "rsa-root-md5",
            "the certificate of CN=rsa-md5,O=Example uses an unsupported signature",
            "RSA with MD5",
        ),
        (
            "key-448",
            "root",
            "the certificate of CN=key-448,O=Example has an unsupported key type",
            "2048 bits",
        ),
        (
            "by-plain+plain",
            "root",
            "the certificate of CN=plain,O=Example signed another",
            "CA:TRUE",
        ),
        (
            "by-too-far+too-far+last",
            "root",
            "the certificate of CN=last,O=Example has more",
            "pathlen",
        ),
        (
            "by-middle-expired+middle-expired",
            "root",
            "the certificate of CN=middle-expired,O=Example expired",
            "renew",
        ),
        (
            "by-demands+demands",
            "root",
            "the certificate of CN=by-demands,O=Example has none of",
            "certificatePolicies",
        ),
    ] {
        let refusal = samples.judge(shown, trusted, Purpose::Server, false);
        let text = refusal.expect_err(shown).to_string();
        assert!(
            text.starts_with(begin) && text.contains(advice),
            "{shown}: {text}"
        );
        assert!(!text.contains("a setting"), "{shown}: {text}");
    }
}

#[test]
fn no_certificate_is_believed_with_a_byte_changed_or_added() {
    let samples = Samples::read();
    let trust = Trust::new(samples.named("root"), REFUSED);
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
    for name in [
        "plain",
        "version-1",
        "policy",
        "key-signs",
        "netscape-server",
        "any-use",
    ] {
        let whole = samples.named(name).remove(0);
        let check = |shown: &CertificateDer<'_>| trust.check(shown, &[], Purpose::Server, now);
        assert_eq!(check(&whole), Ok(()));
        for at in 0..whole.len() {
            let mut changed = whole.to_vec();
            changed[at] ^= 1;
            assert!(check(&changed.into()).is_err(), "{name}: byte {at}");
        }
        let longer = [&whole[..], &[0]].concat();
        assert!(check(&longer.into()).is_err(), "{name}: one byte more");
    }
}

/// Signed by an authority with `authority` among its extensions.
fn judge_made(
    authority: &[CustomExtension],
    change: impl Fn(&mut CertificateParams),
) -> (CertificateDer<'static>, Result<(), Refusal>) {
    let samples = [(); 3].map(|()| KeyPair::generate().unwrap());
    let [root_key, middle_key, key] = &samples;
    let named = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    };
    let mut root = named("root");
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let trusted = root.self_signed(root_key).unwrap().der().clone();
    let mut middle = named("middle");
    middle.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    middle.custom_extensions = authority.to_vec();
    let root = Issuer::new(root, root_key);
    let between = middle.signed_by(middle_key, &root).unwrap().der().clone();
    let mut own = named("zk1");
    change(&mut own);
    let middle = Issuer::new(middle, middle_key);
    let shown = own.signed_by(key, &middle).unwrap().der().clone();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
    let checked = Trust::new([trusted], REFUSED).check(&shown, &[between], Purpose::Server, now);
    (shown, checked)
}

fn extension(id: &[u64], content: &[u8], is_critical: bool) -> CustomExtension {
    let mut extension = CustomExtension::from_oid_content(id, content.to_vec());
    extension.set_criticality(is_critical);
    extension
}

#[test]
fn an_extension_that_may_be_passed_over_turns_nobody_away() {
    const NETSCAPE_TYPE: &[u64] = &[2, 16, 840, 1, 113_730, 1, 1];
    const REVOCATIONS: &[u64] = &[2, 5, 29, 31];
    const POLICY_CONSTRAINTS: &[u64] = &[2, 5, 29, 36];
    let for_clients = [3, 2, 7, 0x80];
    // A policy is needed from here on.
    let demand = [0x30, 3, 0x80, 1, 0];
    for (of_authority, id, content, is_critical, is_believed) in [
        (false, NETSCAPE_TYPE, &for_clients[..], false, true),
        (false, NETSCAPE_TYPE, &for_clients, true, false),
        (false, REVOCATIONS, &[0x30, 0], true, true),
        (true, POLICY_CONSTRAINTS, &demand, false, true),
        (true, POLICY_CONSTRAINTS, &demand, true, false),
    ] {
        let extension = [extension(id, content, is_critical)];
        let (above, own) = match of_authority {
            true => (&extension[..], &[][..]),
            false => (&[][..], &extension[..]),
        };
        let (_, checked) = judge_made(above, |it| it.custom_extensions = own.to_vec());
        assert_eq!(
            checked.is_ok(),
            is_believed,
            "{id:?} {is_critical}: {checked:?}"
        );
    }
}

#[test]
fn a_common_name_is_a_host_only_where_no_other_name_is_and_the_authority_may_vouch_for_it() {
    let uri = || SanType::URI("spiffe://example.com/zk1".try_into().unwrap());
    let host = || SanType::DnsName("zk2".try_into().unwrap());
    for (names, is_for_host) in [
        (vec![], true),
        (vec![uri()], true),
        (vec![uri(), host()], false),
    ] {
        let (shown, checked) = judge_made(&[], |it| it.subject_alt_names = names.clone());
        assert_eq!(checked, Ok(()));
        let is_for = Certificate::parse(&shown).unwrap().is_for_host("zk1");
        assert_eq!(is_for, is_for_host, "{names:?}");
    }
    // Hosts in example.com alone.
    let domain = [
        &[0x30, 17, 0xa0, 15, 0x30, 13, 0x82, 11][..],
        b"example.com",
    ]
    .concat();
    let constraints = [extension(&[2, 5, 29, 30], &domain, true)];
    let (_, checked) = judge_made(&constraints, |it| it.subject_alt_names = vec![uri()]);
    let reason = checked.unwrap_err().reason;
    assert!(
        matches!(reason, Reason::OutsideOfConstraints { .. }),
        "{reason:?}"
    );
}

#[test]
fn nobody_is_believed_whose_names_take_long_to_compare_with_an_authoritys_constraints() {
    for (count, is_believed) in [(100, true), (600, false)] {
        // Each excludes `x`.
        let excluded = element(tag::context(1), &[0x30, 3, 0x82, 1, b'x'].repeat(count));
        let constraints = element(tag::SEQUENCE, &excluded);
        let constraints = [extension(&[2, 5, 29, 30], &constraints, true)];
        let host = SanType::DnsName("zk1".try_into().unwrap());
        let (_, checked) = judge_made(&constraints, |it| {
            it.subject_alt_names = vec![host.clone(); count];
        });
        assert_eq!(checked.is_ok(), is_believed, "{count}: {checked:?}");
    }
}

/// Authorities that have all signed each other give more ways than anybody can try.
#[test]
fn a_stranger_cannot_keep_us_busy_with_many_authorities_of_one_name() {
    let authority = || {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    let keys: Vec<KeyPair> = (0..9).map(|_| KeyPair::generate().unwrap()).collect();
    let mut others = Vec::new();
    for (by, signer) in keys.iter().enumerate() {
        let issuer = Issuer::new(authority(), signer);
        for (_, key) in keys.iter().enumerate().filter(|(at, _)| *at != by) {
            let certificate = authority().signed_by(key, &issuer).unwrap();
            others.push(certificate.der().clone());
        }
    }
    let samples = Samples::read();
    let trust = Trust::new(samples.named("root"), REFUSED);
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
    let refusal = trust.check(&others[0], &others[1..], Purpose::Server, now);
    assert!(refusal.is_err());
}
