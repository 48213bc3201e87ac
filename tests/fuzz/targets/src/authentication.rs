//! What clients send to prove who they are, and the file that says who may.

use quorate_server::config::jaas;
use quorate_server::security::authentication::{certificate, log_in};

/// Tokens of SASL with NUL between them, then a certificate, then a file of users: nobody logs in by chance, a
/// subject is printed so that an ACL can name it, and errors are one line.
///
/// The first byte says which of them it is.
pub fn credentials(input: &[u8]) {
    let Some((kind, input)) = input.split_first() else {
        return;
    };
    match kind {
        b'c' => {
            if let Some(subject) = certificate::subject_of(input) {
                assert!(
                    subject.len() <= 8 * input.len(),
                    "escapes and digits, and no more"
                );
            }
        }
        b'j' => {
            let text = String::from_utf8_lossy(input);
            match jaas::parse(&text) {
                Ok(sections) => assert!(sections.len() <= input.len()),
                Err(error) => assert!(!error.to_string().contains('\n'), "one line"),
            }
        }
        _ => {
            let tokens: Vec<&[u8]> = input.split(|byte| *byte == 0).collect();
            assert_eq!(log_in(&tokens), None);
        }
    }
}
