//! What to tell the user when a server does not accept the CLI's certificate, on any port.

/// The cause and the remedy. `has_certificate` is whether the CLI was given one.
pub(crate) fn rejection(has_certificate: bool) -> &'static str {
    match has_certificate {
        true => {
            "the server rejected the client certificate: pass one with --cert and --key that has not expired, and whose CA \
             the server trusts; the server's log has the reason"
        }
        false => {
            "the server requires a client certificate: pass it with --cert, and its private key with --key if that is in \
             another file"
        }
    }
}
