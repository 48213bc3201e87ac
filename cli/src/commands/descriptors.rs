//! Descriptors: a server needs one for each client, and a few for its files and the other servers.

use quorate_server::config::Config;
use rustix::process::{Resource, getrlimit, setrlimit};

/// For files, ports and wakers, and for each other server.
const OWN: u64 = 64;
const FOR_A_SERVER: u64 = 16;
/// Clients for which there should be room where nobody has said how many there are.
const CLIENTS: u64 = 4000;

/// Raises the open file limit as far as the system allows: the usual 1024 is meant for programs that use `select`.
pub(super) fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = crate::platform::open_files_max(limit);
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::debug!(%error, "cannot raise the open file limit");
    }
}

/// Raises the limit, and warns if it is still too low for a server.
pub(super) fn take(config: &Config) {
    raise_limit();
    let others = config.members.len() as u64;
    let clients = config
        .connections_max
        .map(|clients| u32::from(clients).into());
    if let Some(warning) = getrlimit(Resource::Nofile)
        .current
        .and_then(|limit| shortage(limit, others, clients))
    {
        tracing::warn!("{warning}");
    }
}

/// What to say if `limit` descriptors are too few.
fn shortage(limit: u64, others: u64, clients: Option<u64>) -> Option<String> {
    let own = OWN + others * FOR_A_SERVER;
    let needed = own + clients.unwrap_or(CLIENTS);
    if limit >= needed {
        return None;
    }
    let room = limit.saturating_sub(own);
    let wanted = match clients {
        Some(clients) => format!("maxCnxns allows {clients}"),
        None => "further clients are rejected".to_owned(),
    };
    // A round number is what people write.
    let enough = needed.next_power_of_two().max(65_536);
    Some(format!(
        "the open file limit is {limit}, which is enough for {room} clients, and {wanted}: set LimitNOFILE={enough} in \
         the systemd unit, `ulimit -Hn {enough}` before startup, or ulimits: nofile: {enough} in compose.yaml"
    ))
}

#[cfg(test)]
mod tests {
    use super::shortage;

    #[test]
    fn too_few_descriptors_for_the_clients_that_may_come_are_told_with_the_line_to_set() {
        assert_eq!(shortage(1 << 20, 7, None), None);
        assert_eq!(shortage(1024, 3, Some(500)), None);
        let told = shortage(1024, 3, None).expect("4000 clients do not fit");
        assert!(told.contains("enough for 912 clients"), "{told}");
        assert!(told.contains("LimitNOFILE=65536"), "{told}");
        let told = shortage(65_536, 3, Some(100_000)).expect("maxCnxns does not fit");
        assert!(told.contains("maxCnxns allows 100000"), "{told}");
        assert!(told.contains("LimitNOFILE=131072"), "{told}");
        assert!(shortage(20, 7, None).is_some_and(|told| told.contains("for 0 clients")));
    }
}
