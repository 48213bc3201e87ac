//! Raw conversations, byte by byte, that both servers have to answer alike.
//!
//! Each test is one conversation with a freshly started server. The lines it notes start with the
//! connection's name and what was asked; see [`crate::interop::wire`] for what is left out of them.

mod acl;
mod authentication;
mod handshake;
mod malformed;
mod multi;
mod operations;
mod paths;
mod session;
mod settings;
mod watches;
mod words;

use quorate_tests::server::Product;
use quorate_tests::subjects::Settings;

use crate::interop::compare;
use crate::interop::wire::{Connection, Conversation, UNEXPECTED};

/// The script begins with one connection, `a`, which has a session.
fn conversation(script: impl Fn(&Conversation, &mut Connection) + Sync) {
    conversation_with(&Settings::default(), script);
}

fn conversation_with(settings: &Settings, script: impl Fn(&Conversation, &mut Connection) + Sync) {
    compare(&[], settings, |server| {
        let talk = Conversation::new(server.address());
        script(&talk, &mut talk.connect("a"));
        let lines = talk.into_lines();
        let lost = lines.iter().find(|line| line.ends_with(UNEXPECTED));
        assert!(
            server.product() == Product::Quorate || lost.is_none(),
            "the reference ends the conversation: {lost:?}"
        );
        lines
    });
}
