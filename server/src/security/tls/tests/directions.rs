//! Peers with separate stores for incoming and outgoing connections.

use super::*;

#[tokio::test]
async fn peers_move_to_separate_stores_in_stages_and_then_reject_the_shared_ones() {
    let (folder, callers) = (Folder::new(), Authority::named("callers"));
    let issue = |ca: &Authority, years| {
        ca.issue_for("localhost", years, &[ExtendedKeyUsagePurpose::ClientAuth])
    };
    folder.write("caller.pem", &issue(&callers, Years(2000, 3000)));
    folder.write("callers.pem", &callers.pem);
    folder.write(
        "both.pem",
        &format!("{}{}", callers.pem, folder.authority.pem),
    );
    let file = |name: &str| store(folder.path(name), "");
    let stage = |trusted: &str, key: Option<&str>| TlsPortSettings {
        trust_store: Some(file(trusted)),
        outgoing_trust_store: Some(file("ca.pem")),
        outgoing_key_store: key.map(file),
        ..folder.settings()
    };
    let stages = [
        folder.settings(),
        stage("both.pem", None),
        stage("both.pem", Some("caller.pem")),
        stage("callers.pem", Some("caller.pem")),
    ]
    .map(|settings| try_load(&settings).unwrap());
    for pair in stages.windows(2) {
        for (server, client) in [(0, 1), (1, 0), (1, 1)] {
            connect(&pair[server], &pair[client], "localhost")
                .await
                .unwrap();
        }
    }
    let [first, .., last] = &stages;
    connect(last, first, "localhost").await.unwrap_err();
    assert!(last.expires_at() < first.expires_at());

    // The CA for incoming connections does not vouch for servers.
    folder.write("impostor.pem", &callers.issue("localhost", NOW));
    let impostor = try_load(&settings(file("impostor.pem"), file("callers.pem"))).unwrap();
    connect(&impostor, last, "localhost").await.unwrap_err();

    for unusable in [
        String::new(),
        issue(&callers, Years(2000, 2001)),
        issue(&folder.authority, NOW),
    ] {
        folder.write("caller.pem", &unusable);
        let error = last.reload().unwrap_err().to_string();
        assert!(error.starts_with("ssl.quorum.client.keyStore."), "{error}");
        connect(last, last, "localhost").await.unwrap();
    }
    folder.write("caller.pem", &issue(&callers, NOW));
    assert!(last.reload().unwrap());
    assert_eq!(last.expires_at(), first.expires_at());
}
