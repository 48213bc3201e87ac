//! Kerberos tokens and files.

use quorate_certificates::der::Reader;
use quorate_kerberos::{Credentials, KerberosLogin, Krb5Conf, NameRules, Principal, TicketError};

use crate::memory_file::MemoryFile;

/// See [`quorate_kerberos::fuzzing::login`].
pub fn kerberos_login(input: &[u8]) -> bool {
    quorate_kerberos::fuzzing::login(input);
    let [part, _, bytes @ ..] = input else {
        return false;
    };
    match part % 5 {
        // The magic numbers of a wrap token and of a keytab.
        3 => bytes.starts_with(&[5, 4]),
        4 => bytes.starts_with(&[5, 2]),
        _ => is_message(bytes),
    }
}

/// See [`quorate_kerberos::fuzzing::replies::reply`].
pub fn kerberos_reply(input: &[u8]) -> bool {
    quorate_kerberos::fuzzing::replies::reply(input);
    let [part, _, bytes @ ..] = input else {
        return false;
    };
    match part % 5 {
        // The magic number of a wrap token.
        4 => bytes.starts_with(&[5, 4]),
        _ => is_message(bytes),
    }
}

/// Returns true if `bytes` are one element of ASN.1's application class.
fn is_message(bytes: &[u8]) -> bool {
    let element = Reader::new(bytes).element();
    element.is_ok_and(|it| it.tag >> 5 == 3 && it.whole == bytes)
}

/// A credential cache. The configuration is empty, so there is no KDC to contact.
pub fn kerberos_cache(input: &[u8]) -> bool {
    let file = MemoryFile::new(input);
    let login = KerberosLogin::from_cache(&file.path).config("/dev/null");
    let ticket = Credentials::new(login).ticket_for("zk1", 0);
    !matches!(ticket, Err(TicketError::File(_)))
}

/// A `krb5.conf`. Inputs that could include other files are skipped.
pub fn kerberos_config(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input).replace('\u{feff}', "");
    if text.contains("include") {
        return false;
    }
    let file = MemoryFile::new(input);
    drop(Krb5Conf::load(Some(&file.path)));
    text.contains('[') && text.contains('=')
}

/// The rules of `auth_to_local`. [`NameRules::could_give`] agrees with the names that they give.
pub fn kerberos_rules(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    if let Ok(rules) = NameRules::parse(&text, "R") {
        for name in ["alice@R", "zookeeper/zk1@R", "bob@OTHER"] {
            let principal = Principal::parse(name, None).expect("it has a realm");
            let user = rules.user_of(&principal);
            assert!(user.is_none_or(|user| rules.could_give(&user)));
        }
    }
    text.starts_with("RULE:[")
}
