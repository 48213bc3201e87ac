//! What clients send to prove who they are, and the file that says who may.

use quorate_server::config::jaas;
use quorate_server::security::authentication::{certificate, log_in};

/// Tokens of SASL with NUL between them, then a certificate, then a file of users: nobody logs in by chance, a
/// subject is printed so that an ACL can name it, and errors are one line.
///
/// The first byte says which of them it is.
pub fn credentials(input: &[u8]) -> bool {
    let Some((kind, input)) = input.split_first() else {
        return false;
    };
    match kind {
        b'c' => {
            let subject = certificate::subject_of(input);
            if let Some(subject) = &subject {
                assert!(
                    subject.len() <= 8 * input.len(),
                    "escapes and digits, and no more"
                );
            }
            subject.is_some()
        }
        b'j' => {
            let text = String::from_utf8_lossy(input);
            match jaas::parse(&text) {
                Ok(sections) => assert!(sections.len() <= input.len()),
                Err(error) => assert!(!error.to_string().contains('\n'), "one line"),
            }
            // A section has begun.
            text.contains('{')
        }
        _ => {
            let tokens: Vec<&[u8]> = input.split(|byte| *byte == 0).collect();
            assert_eq!(log_in(&tokens), None);
            // The first token of DIGEST-MD5 or SCRAM, and another one.
            matches!(tokens[..], [[] | [b'n', b',', b',', b'n', b'=', ..], _, ..])
        }
    }
}
