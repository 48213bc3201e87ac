//! Shared state beside Curator's, kazoo's and ZooKeeper's own recipes, in processes of their own.

use std::process::Command;
use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::{
    Acquire, Barrier, Election, Instance, Mutex, PriorityQueue, Queue, Registry, Semaphore,
    SharedValue,
};
use quorate_tests::client_scene::{Scene, against_both, against_both_alone};
use quorate_tests::prerequisites::require;
use quorate_tests::process::run;
use quorate_tests::subjects::Settings;
use tokio::task::JoinHandle;

use crate::recipes::theirs::{NEEDS, java, python};
use crate::recipes::{has_children, is_free};

const LIMIT: Duration = Duration::from_secs(60);

/// Has a program do this, in its order, and expects its answers.
fn have(mut program: Command, scene: &Scene, commands: &[(&str, &str)]) -> JoinHandle<()> {
    program.arg(scene.connect_string());
    let (mut input, mut expected) = (String::new(), String::new());
    for (command, answer) in commands {
        let (verb, _) = command.split_once(' ').unwrap();
        input += &format!("{command}\n");
        expected += &format!("{verb} {answer}\n");
    }
    tokio::task::spawn_blocking(move || {
        let done = run(program, &input, LIMIT).unwrap();
        assert!(done.success, "{}\n{}", done.stdout, done.stderr);
        assert_eq!(done.stdout, expected);
    })
}

/// Waits until a znode is there.
async fn appears(client: &Client, path: &str) {
    loop {
        let (stat, watcher) = client.exists(path).watch().await.unwrap();
        if stat.is_some() {
            return;
        }
        watcher.changed().await.unwrap();
    }
}

/// Waits at a barrier of theirs, which they remove once they know that it was seen.
async fn wait_at_a_barrier(client: &Client) {
    let barrier = Barrier::new(client, "/barrier");
    appears(client, "/barrier").await;
    assert!(barrier.is_set().await.unwrap());
    let waiting = tokio::spawn(async move { barrier.wait().await });
    client.sync("/").await.unwrap();
    assert!(!waiting.is_finished());
    client.create("/seen", b"").await.unwrap();
    waiting.await.unwrap().unwrap();
    client.delete("/seen").await.unwrap();
}

async fn values_and_queues(scene: &Scene, client: &Client) {
    let value = SharedValue::new(client, "/value");
    let queue = Queue::new(client, "/queue");
    value.set(&"ours".into()).await.unwrap();
    queue.put_all(["1", "2", "3"]).await.unwrap();

    let commands = [
        ("put /priority 050 theirs", "put"),
        ("hold /barrier", "True"),
    ];
    let told = have(python("shared.py"), scene, &commands);
    wait_at_a_barrier(client).await;
    told.await.unwrap();
    let jobs = PriorityQueue::new(client, "/priority");
    jobs.put(7, "ours").await.unwrap();
    assert_eq!(jobs.take().await.unwrap(), "ours");
    assert_eq!(jobs.take().await.unwrap(), "theirs");

    // An item that somebody works on is refused, and not taken away from under its owner.
    let locked = Queue::new(client, "/locked");
    locked.put("ours").await.unwrap();
    let item = locked.take().locked().await.unwrap();
    let commands = [
        ("value /value theirs", "ours"),
        ("poll /queue", "1"),
        ("poll /locked", "NOTEMPTY"),
        ("offer /queue 4", "true"),
        ("zk-remove /queue", "2"),
        ("zk-offer /queue 5", "true"),
        ("hold /barrier", "removed"),
    ];
    let told = have(java("Shared"), scene, &commands);
    wait_at_a_barrier(client).await;
    told.await.unwrap();
    item.done().await.unwrap();
    assert_eq!(value.get().await.unwrap().unwrap().value, "theirs");
    for expected in ["3", "4", "5"] {
        assert_eq!(queue.take().await.unwrap(), expected);
    }
}

/// Instances of ours, with tags and with a payload, are found by readers that know one class of payload
/// only; theirs by us, also where the server has numbered it.
async fn instances(scene: &Scene, client: &Client) {
    let registry = Registry::new(client, "/services");
    let tagged = Instance::new("web", "tagged").port(80).tag("canary");
    let details = serde_json::json!({ "@class": "Shared$Details", "description": "ours" });
    let told = Instance::new("web", "told").with_payload(details);
    let ours = [tagged, told].map(|instance| registry.register(instance));
    for one in &ours {
        one.ready().await.unwrap();
    }
    let mut web = registry.follow("web").await.unwrap();
    let commands = [
        ("discover /services web", "tagged:80:,told:null:ours"),
        ("announce /services web", "seen"),
    ];
    let told = have(java("Shared"), scene, &commands);
    while web.instances().len() < 3 {
        web.changed().await.unwrap();
    }
    let theirs = web.instances()[2].clone();
    assert!(theirs.id.starts_with("java0"), "{theirs:?}");
    assert_eq!(theirs.payload().unwrap()["description"], "theirs");
    let found = registry.instance("web", &theirs.id).await.unwrap();
    assert_eq!(found.as_ref(), Some(&*theirs));
    client.create("/seen", b"").await.unwrap();
    told.await.unwrap();
}

#[test]
fn state_is_shared_with_curator_kazoo_and_zookeepers_own_recipes() {
    require(NEEDS);
    against_both_alone(&Settings::default(), |scene| async move {
        values_and_queues(&scene, &scene.client().await).await;
    });
}

#[test]
fn instances_of_a_service_are_shared_with_curator() {
    require(NEEDS);
    against_both_alone(&Settings::default(), |scene| async move {
        instances(&scene, &scene.client().await).await;
    });
}

/// Creates a child as a program would that no recipe knows.
async fn stranger(client: &Client, path: &str) -> String {
    let create = client.create(path, b"").sequential().ephemeral();
    create.await.unwrap().path
}

async fn strangers_in_the_line(scene: Scene) {
    let (client, other) = (scene.client().await, scene.client().await);
    for path in ["/lock", "/election", "/permits/leases"] {
        client.ensure_path(path).await.unwrap();
    }
    // Nobody who is gone with its session: it holds nothing.
    let job = other.create("/lock/job-", b"").sequential();
    job.await.unwrap();
    let lock = Mutex::new(&client, "/lock");
    is_free(lock.acquire().try_now()).await;

    let election = Election::new(&client, "/election");
    let permits = Semaphore::new(&client, "/permits", 1);
    let holders = [
        stranger(&other, "/lock/holder-").await,
        stranger(&other, "/election/").await,
        stranger(&other, "/permits/leases/mine_").await,
    ];
    assert_refused!(lock.acquire().try_now().await, WouldBlock);
    assert_refused!(permits.acquire().try_now().await, WouldBlock);
    let (to, mut entered) = tokio::sync::mpsc::unbounded_channel();
    let waiting = tokio::spawn(async move {
        let lead = async {
            let leadership = election.campaign("").await.unwrap();
            to.send("election").unwrap();
            leadership.resign().await.unwrap();
        };
        let hold = async |acquire: Acquire, what| {
            let guard = acquire.await.unwrap();
            to.send(what).unwrap();
            guard.release().await.unwrap();
        };
        let (lock, permit) = (lock.acquire(), permits.acquire());
        tokio::join!(lead, hold(lock, "lock"), hold(permit, "permits"));
    });
    // Each has its place, and then looked at those before it.
    for (path, others) in [("/lock", 4), ("/election", 3), ("/permits/leases", 2)] {
        has_children(others, &other, path).await;
    }
    client.sync("/").await.unwrap();
    assert!(entered.try_recv().is_err());
    for (holder, who) in holders.iter().zip(["lock", "election", "permits"]) {
        other.delete(holder).await.unwrap();
        assert_eq!(entered.recv().await, Some(who));
    }
    waiting.await.unwrap();
}

#[test]
fn whoever_may_hold_it_by_an_unknown_library_is_waited_for() {
    against_both(strangers_in_the_line);
}

async fn what_only_looks_like_leases(scene: Scene) {
    let client = scene.client().await;
    // Locks of the same program, below and beside each other.
    for path in ["/app/leases/a", "/app/leases", "/app/locks", "/app"] {
        is_free(Mutex::new(&client, path).acquire()).await;
    }
    client.ensure_path("/theirs/locks").await.unwrap();
    client.ensure_path("/theirs/leases").await.unwrap();
    let refused = Mutex::new(&client, "/theirs").acquire().await;
    let error = refused.err().map(|error| error.to_string()).unwrap();
    assert!(error.contains("InterProcessSemaphoreMutex"), "{error}");
}

#[test]
fn a_semaphore_of_curators_is_no_lock_and_directories_of_that_name_are_no_semaphore() {
    against_both(what_only_looks_like_leases);
}
