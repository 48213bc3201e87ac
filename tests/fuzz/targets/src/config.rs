//! Text that administrators and operators' programs write: files, lines of members, connection strings.

use std::collections::BTreeMap;

use quorate_client::ConnectString;
use quorate_server::config::{ConfigError, FullConfig, Member, Override};
use quorate_server::membership::plan::{ReconfigRequest, plan};
use quorate_server::raft::types::Membership;

use crate::memory_file::MemoryFile;

/// `zoo.cfg`, and after the first NUL the `dynamicConfigFile` it points to.
///
/// An override ensures that no `myid` is found. No host name is resolved.
pub fn zoo_cfg(input: &[u8]) -> bool {
    quorate_server::config::lookup::disable_name_lookups();
    let (text, dynamic_text) = match input.iter().position(|byte| *byte == 0) {
        Some(nul) => (&input[..nul], Some(&input[nul + 1..])),
        None => (input, None),
    };
    let mut contents = text.to_vec();
    let dynamic = dynamic_text.map(MemoryFile::new);
    if let Some(MemoryFile { path, .. }) = &dynamic {
        contents.extend_from_slice(format!("\ndynamicConfigFile={}\n", path.display()).as_bytes());
    }
    let main = MemoryFile::new(&contents);
    let setting = |key: &'static str, value: &str| Override {
        key,
        value: value.to_owned(),
        name: format!("--{key}"),
    };
    let overrides = [
        setting("dataDir", "/dev/null"),
        setting("clientPortAddress", "127.0.0.1"),
    ];
    match FullConfig::load(Some(&main.path), &overrides) {
        Ok((FullConfig { config, .. }, warnings)) => {
            assert!(config.session_timeout_min_ms <= config.session_timeout_max_ms);
            assert!(config.request_bytes_outstanding_max >= u64::from(config.frame_bytes_max));
            assert!(config.outbox_bytes_max >= u64::from(config.frame_bytes_max));
            for warning in warnings {
                assert!(!warning.to_string().contains('\n'), "one line each");
            }
            true
        }
        Err(error) => {
            assert!(!error.to_string().contains('\n'), "one line");
            // The file was split into settings.
            text.contains(&b'=') && !matches!(error, ConfigError::Malformed { .. })
        }
    }
}

/// The members of an ensemble, as clients change them: what a reconfig makes of a text, the same said
/// again makes no difference, and every line it keeps can be read again.
///
/// Parts are separated by NUL: the members there are to be; then those who join; then who leaves.
pub fn dynamic_config(input: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(input) else {
        return false;
    };
    let member = Member::parse(1, text);
    if let Ok(member) = &member {
        assert!(!member.addresses.is_empty());
        let written = member.to_string();
        let read = plan(
            &Membership::default(),
            &BTreeMap::new(),
            &members_request(&written),
        );
        let read = read.expect("what the ensemble's text says can be sent back");
        let line = &read.members[&1].line;
        assert_eq!(Member::parse(1, line).as_ref(), Ok(member), "{written}");
    }
    let mut parts = text.split('\0');
    let nobody = Membership::default();
    let Ok(first) = plan(
        &nobody,
        &BTreeMap::new(),
        &members_request(parts.next().unwrap_or_default()),
    ) else {
        return member.is_ok();
    };
    let has_member = member.is_ok() || !first.members.is_empty();
    assert!(first.voters.iter().all(|id| first.members.contains_key(id)));
    let lines: String = first
        .members
        .iter()
        .map(|(id, node)| format!("server.{id}={}\n", node.line))
        .collect();
    let again = plan(&nobody, &BTreeMap::new(), &members_request(&lines));
    assert_eq!(again.as_ref(), Ok(&first), "it is written as it is read");

    // The engine knows no membership without voters.
    let Ok(now) = Membership::new(vec![first.voters.clone()], first.members.clone()) else {
        return has_member;
    };
    let request = ReconfigRequest {
        joining: parts.next().map(ToOwned::to_owned),
        leaving: parts.next().map(ToOwned::to_owned),
        new_members: None,
        version: -1,
    };
    if let Ok(second) = plan(&now, &BTreeMap::new(), &request) {
        for (id, node) in &second.members {
            let id = u8::try_from(*id).expect("ids are checked");
            Member::parse(id, &node.line).expect("what is kept can be read");
        }
    }
    has_member
}

fn members_request(text: &str) -> ReconfigRequest {
    ReconfigRequest {
        new_members: Some(text.to_owned()),
        version: -1,
        ..ReconfigRequest::default()
    }
}

/// A connection string: what it says is what it says when it is written again.
pub fn connect_string(input: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(input) else {
        return false;
    };
    match text.parse::<ConnectString>() {
        Ok(parsed) => {
            assert!(!parsed.hosts().is_empty());
            let written = parsed.to_string();
            assert_eq!(written.parse().as_ref(), Ok(&parsed), "{written}");
            for host in parsed.hosts() {
                assert!(host.port() > 0 && !host.name().is_empty());
            }
            true
        }
        Err(error) => {
            drop(error.to_string());
            false
        }
    }
}
