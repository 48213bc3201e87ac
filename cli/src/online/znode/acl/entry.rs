//! Entries of an ACL as people write them: `world:anyone:cdrwa`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_client::{AclEntry, Perms};
use quorate_protocol::internal::shell_word;

use crate::online::verb::*;
use crate::shared::lines::parse_acl;

/// A digest has at least as many bytes, whatever algorithm servers are told to use.
const DIGEST_BYTES_MIN: usize = 16;

/// All that these words say. zkCli has several in one word, with commas between them.
pub(in crate::online) fn entries<'a>(
    words: impl IntoIterator<Item = &'a String>,
) -> Result<Vec<AclEntry>, Failure> {
    let mut entries = Vec::new();
    for word in words {
        let mut begun = String::new();
        let mut refusal = None;
        for part in word.split(',') {
            begun.push_str(part);
            match parse(&begun) {
                Ok(entry) => {
                    entries.push(entry);
                    begun.clear();
                    refusal = None;
                }
                // The name in a certificate has commas of its own.
                Err(why) => {
                    refusal.get_or_insert(why);
                    begun.push(',');
                }
            }
        }
        if let Some(why) = refusal {
            return Err(Failure::new(Exit::Usage, why));
        }
    }
    Ok(entries)
}

fn parse(text: &str) -> Result<AclEntry, String> {
    let whole = match text.split(':').collect::<Vec<_>>()[..] {
        // `auth` means whoever asks, and needs no id.
        ["auth", perms] => format!("auth::{perms}"),
        ["inherit", "auth", perms] => format!("inherit:auth::{perms}"),
        _ => text.to_owned(),
    };
    if whole.ends_with(':') {
        return Err(format!(
            "\"{}\" grants no permissions: end it with one or more of cdrwa",
            text.escape_debug()
        ));
    }
    let entry = AclEntry::from(parse_acl(&whole)?);
    match entry.grantee() {
        ("digest", id) if !has_digest(id) => {
            let user = id.split(':').next().unwrap_or_default().escape_debug();
            Err(format!(
                "digest:{user}:..: an ACL entry takes the password's hash, not the password: generate it with `quorate \
                 acl digest {}:PASSWORD`",
                shell_word(&user)
            ))
        }
        _ => Ok(entry),
    }
}

/// Nobody could prove to be a user whose hash is none.
fn has_digest(id: &str) -> bool {
    let hash = id.split_once(':').map_or("", |(_, hash)| hash);
    STANDARD
        .decode(hash)
        .is_ok_and(|hash| hash.len() >= DIGEST_BYTES_MIN)
}

/// Somebody, as `SCHEME:ID`, and permissions: all of them where none are named.
pub(in super::super) fn identity(text: &str) -> (String, Perms) {
    match parse_acl(text) {
        Ok(acl) => (format!("{}:{}", acl.id().scheme, acl.id().id), acl.perms),
        Err(_) => (text.to_owned(), Perms(-1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::lines::entry_text;

    fn read(word: &str) -> Result<Vec<String>, String> {
        let entries = entries([&word.to_owned()]);
        let texts = entries.map(|entries| entries.iter().map(entry_text).collect());
        texts.map_err(|failure| failure.message)
    }

    #[test]
    fn entries_are_read_as_zkcli_has_them() {
        #[rustfmt::skip]
        let cases = [
            ("world:anyone:r", &["world:anyone:r"][..]),
            ("world:anyone:r,ip:::1:cdrwa", &["world:anyone:r", "ip:::1:cdrwa"]),
            ("auth:cdrwa", &["auth::cdrwa"]),
            ("inherit:auth:r,inherit:world:anyone:r", &["inherit:auth::r", "inherit:world:anyone:r"]),
            ("auth:bob:secret:r", &["auth:bob:secret:r"]),
            ("x509:CN=a,O=b:rw,world:anyone:r", &["x509:CN=a,O=b:rw", "world:anyone:r"]),
            ("digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=:31", &["digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=:cdrwa"]),
        ];
        for (word, expected) in cases {
            let expected = expected.iter().map(|&text| text.to_owned()).collect();
            assert_eq!(read(word), Ok(expected), "{word}");
        }
    }

    #[test]
    fn an_entry_that_would_let_nobody_in_is_refused() {
        for (word, why) in [
            ("digest:bob:secret:cdrwa", "quorate acl digest"),
            ("inherit:digest:bob:secret:r", "quorate acl digest"),
            ("world:anyone:", "no permissions"),
            ("world:anyone", "world:anyone:cdrwa"),
            ("world:everyone:r", "an id is not valid for its scheme"),
            ("world:anyone:rx", "world:anyone:cdrwa"),
            ("world:anyone:r,", "world:anyone:cdrwa"),
        ] {
            let refusal = read(word).expect_err(word);
            assert!(refusal.contains(why), "{word}: {refusal}");
        }
    }
}
