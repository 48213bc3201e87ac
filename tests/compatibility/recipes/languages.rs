//! Beside locks, elections, counters and barriers of other languages: the real Curator, kazoo and
//! ZooKeeper's own recipes, in Java and in C, in processes of their own. Go's tools are too large to install
//! for one lock: go-zookeeper's is rebuilt on our client, and a name that the real one made is among the
//! recorded ones in `recipes/src/lock/fixtures`.
//!
//! A referee that knows no server sees whether two are ever inside together.

mod contender;
mod deaths;
mod go;
mod ours;
mod referee;
mod shared;
mod succession;
mod table;
mod together;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use quorate_client::{Client, ClientBuilder};
use quorate_tests::client_scene::{Scene, against_both_alone};
use quorate_tests::environment::inheriting;
use quorate_tests::prerequisites::{C_LOCK, Need, require};
use quorate_tests::process::run;
use quorate_tests::program::Program;
use quorate_tests::subjects::Settings;
use tempfile::TempDir;

use self::contender::{Contender, STEP_LIMIT};
use self::referee::Referee;
use crate::recipes::theirs::{self, NEEDS};

/// Of sessions that are not meant to expire.
const SESSION_MS: u32 = 30_000;
/// The pause between two looks at what gives no notice: a server's list of watches.
const POLL: Duration = Duration::from_millis(10);

/// Plays a script with contenders of all languages against each product.
fn on_stage<F: Future<Output = ()>>(script: impl Fn(Stage) -> F) {
    require(NEEDS);
    require(&[Need::CLock]);
    against_both_alone(&Settings::default(), |scene| async {
        script(Stage::new(scene).await).await;
    });
}

/// ZooKeeper's C recipe as a library, built once per run.
fn zoo_lock() -> &'static Path {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    LIBRARY.get_or_init(|| {
        let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join("libzoo_lock.so");
        let source = Path::new(C_LOCK);
        let mut command = inheriting("cc");
        command
            .args(["-shared", "-fPIC", "-w", "-DTHREADED"])
            .arg("-I/usr/include/zookeeper")
            .arg("-I")
            .arg(source.join("include"))
            .arg(source.join("src/zoo_lock.c"))
            .args(["-lzookeeper_mt", "-o"])
            .arg(&library);
        let built = run(command, "", STEP_LIMIT).unwrap();
        assert!(built.success, "it does not build:\n{}", built.stderr);
        library
    })
}

/// Contenders of all languages at one server.
struct Stage {
    // First, so that they end before the server does.
    java: Program,
    python: Program,
    client: Client,
    scene: Scene,
    folder: TempDir,
    opened: usize,
}

impl Stage {
    async fn new(scene: Scene) -> Self {
        let mut python = theirs::python("contender.py");
        python.env("ZOO_LOCK", zoo_lock());
        let java = theirs::java("Contender");
        let server = scene.connect_string();
        let folder = tempfile::tempdir().unwrap();
        Self {
            java: Program::start(java, &server, &folder.path().join("java.log")),
            python: Program::start(python, &server, &folder.path().join("python.log")),
            client: scene.client().await,
            scene,
            folder,
            opened: 0,
        }
    }

    /// A contender with a session of its own. Those of one path have one referee.
    fn open(&mut self, recipe: &str, path: &str) -> Contender {
        self.open_with(recipe, path, SESSION_MS)
    }

    fn open_with(&mut self, recipe: &str, path: &str, session_ms: u32) -> Contender {
        let timeout = Duration::from_millis(session_ms.into());
        let builder = self.scene.builder().session_timeout(timeout);
        self.open_by(builder, recipe, path, session_ms)
    }

    /// One of this process by a client of its own; the programs have theirs.
    fn open_by(
        &mut self,
        builder: ClientBuilder,
        recipe: &str,
        path: &str,
        session_ms: u32,
    ) -> Contender {
        self.opened += 1;
        let name = format!("{}-{}", recipe.replace(':', "-"), self.opened);
        let (folder, role) = (self.referees(path), role(recipe));
        let referee = Referee::new(&folder, &role, &name);
        let program = match recipe.split('-').next() {
            Some("curator" | "zookeeper") => &self.java,
            Some("kazoo" | "c") => &self.python,
            _ => {
                let (recipe, path, own) = (recipe.to_owned(), path.to_owned(), name.clone());
                return contender::in_task(&name, referee, builder, move |client| {
                    match recipe == "go-lock" {
                        true => go::lock(client, &path),
                        false => ours::recipe(client, &recipe, &path, &own),
                    }
                });
            }
        };
        let folder = folder.display();
        let open = format!("open {recipe} {path} {folder} {role} {session_ms}");
        contender::in_program(program, &name, referee, &open)
    }

    fn referees(&self, path: &str) -> PathBuf {
        let folder = self.folder.path().join(path.replace('/', "_"));
        std::fs::create_dir_all(&folder).unwrap();
        folder
    }

    /// Whether somebody watches a znode of somebody else below the path: waits for it to go.
    async fn somebody_waits(&self, path: &str) -> bool {
        for (watched, sessions) in self.watches() {
            if !watched.starts_with(&format!("{path}/")) {
                continue;
            }
            if let Some(stat) = self.client.exists(&watched).await.unwrap() {
                let owner = format!("0x{:x}", stat.ephemeral_owner);
                if sessions.iter().any(|session| *session != owner) {
                    return true;
                }
            }
        }
        false
    }

    /// The server's data watches: each path with the sessions that watch it.
    fn watches(&self) -> BTreeMap<String, Vec<String>> {
        let answer = self.scene.server.four_letter_word("wchp").unwrap();
        let mut watches: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut path = "";
        for line in answer.lines() {
            match line.strip_prefix('\t') {
                Some(session) => watches
                    .entry(path.to_owned())
                    .or_default()
                    .push(session.to_owned()),
                None => path = line,
            }
        }
        watches
    }

    /// What becomes of one that was told to enter: its answer, or that it has begun to wait.
    async fn outcome(&self, second: &mut Contender, path: &str) -> String {
        let deadline = Instant::now() + STEP_LIMIT;
        loop {
            if let Some(answer) = second.answer_so_far() {
                return answer;
            }
            if self.somebody_waits(path).await {
                return "waits".to_owned();
            }
            assert!(Instant::now() < deadline, "{} does neither", second.name);
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Whom one may meet inside.
fn role(recipe: &str) -> String {
    let (kind, argument) = recipe.split_once(':').unwrap_or((recipe, ""));
    match kind.rsplit('-').next() {
        Some("semaphore") => format!("of-{argument}"),
        Some("read") => "reader".to_owned(),
        // These keep nobody out.
        Some("barrier" | "together" | "counter" | "count" | "number") => "of-99".to_owned(),
        _ => "alone".to_owned(),
    }
}
