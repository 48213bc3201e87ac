//! Commands and servers that run as different Unix users.

mod ci_tier {
    use std::fs;
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::fs::MetadataExt as _;
    use std::os::unix::process::CommandExt as _;
    use std::process::{Command, Stdio};

    use tempfile::TempDir;

    use crate::environment::isolated;
    use crate::run::{assert_names, said};

    const SERVER: u32 = 54_321;
    const ZOOKEEPER: u32 = 54_322;
    const ROOT: u32 = 0;

    /// A directory with the binary, a `zoo.cfg`, and the directories of [`SERVER`] that it names.
    struct Host(TempDir);

    impl Host {
        fn new() -> Self {
            let host = Self(TempDir::new().expect("a directory"));
            let settings = format!(
                "dataDir=$/data\ndataLogDir=$/log\nquorate.backupDir=$/backups\nquorate.archiveDir=$/archive\n\
                 audit.enable=true\nadmin.enableServer=false\npreAllocSize=1024\nclientPortAddress=127.0.0.1\nclientPort={}\n",
                quorate_ports::reserve_port()
            );
            let settings = settings.replace('$', crate::run::text(host.0.path()));
            fs::write(host.0.path().join("zoo.cfg"), settings).expect("a file");
            // Other users may not be able to reach the build directory.
            host.sudo(&format!("cp '{}' quorate", env!("CARGO_BIN_EXE_quorate")));
            host.sudo("chmod -R a+rX .; mkdir data log backups archive");
            host.sudo(&format!("chown {SERVER}:{SERVER} data log backups archive"));
            host
        }

        fn shell(&self, user: u32, script: &str) -> Command {
            let mut command = isolated("sh");
            command.args(["-ec", &format!("umask 077; {script}")]);
            command.current_dir(self.0.path()).uid(user).gid(user);
            command
        }

        #[track_caller]
        fn run(&self, user: u32, script: &str, code: i32) -> String {
            said(&self.shell(user, script).output().expect("it runs"), code)
        }

        #[track_caller]
        fn sudo(&self, script: &str) -> String {
            self.run(ROOT, script, 0)
        }

        /// Starts a server, and stops it once it serves.
        fn serves(&self, user: u32) -> bool {
            let mut command = self.shell(user, "exec ./quorate serve zoo.cfg");
            let mut server = command.stderr(Stdio::piped()).spawn().expect("it runs");
            let log = BufReader::new(server.stderr.take().expect("a pipe"));
            let mut lines = log.lines().map_while(Result::ok);
            let serves = lines.any(|line| line.contains("serving clients"));
            if serves {
                crate::lone::signal(&server, rustix::process::Signal::TERM);
            }
            lines.for_each(drop);
            server.wait().expect("it exits");
            serves
        }

        fn owner(&self, path: &str) -> u32 {
            fs::symlink_metadata(self.0.path().join(path))
                .expect(path)
                .uid()
        }
    }

    #[test]
    #[ignore = "CI tier: needs root"]
    fn check_fails_for_each_path_that_the_servers_user_cannot_write() {
        let host = Host::new();
        let as_root = format!("./quorate check zoo.cfg --user {SERVER}");
        let take_away = |path: &str, starts| {
            host.sudo(&format!("chown {ZOOKEEPER} {path}; chmod go=rX {path}"));
            assert_names(
                &host.run(SERVER, "./quorate check zoo.cfg", 3),
                &[path, "chown"],
            );
            assert_names(&host.run(ROOT, &as_root, 3), &[path]);
            // Root may be the one that runs the server.
            assert_names(&host.sudo("./quorate check zoo.cfg"), &["--user"]);
            assert_eq!(host.serves(SERVER), starts, "{path}");
            host.sudo(&format!("chown {SERVER} {path}; {as_root}"));
        };
        for path in ["data", "log"] {
            take_away(path, false);
        }
        for path in ["archive", "backups"] {
            take_away(path, true);
        }
        host.run(SERVER, "touch data/audit/audit.log.failures", 0);
        for path in [
            "data/identity",
            "log/lock",
            "data/audit/audit.log",
            "data/audit/audit.log.failures",
        ] {
            take_away(path, false);
        }
        host.sudo(&format!(
            "mkdir data/lost+found; touch data/notes; {as_root}"
        ));
        host.run(ZOOKEEPER, &as_root, 2);
        host.run(
            SERVER,
            "rm data/audit/audit.log; mkdir data/audit/audit.log; ./quorate check zoo.cfg",
            3,
        );
    }

    #[test]
    #[ignore = "CI tier: needs root"]
    fn the_server_starts_after_each_command_that_root_runs() {
        let host = Host::new();
        host.sudo("./quorate bootstrap zoo.cfg");
        assert!(host.serves(ROOT));
        let restore =
            "./quorate set-aside zoo.cfg; ./quorate snapshot restore backups/one.tar zoo.cfg";
        for script in [
            "./quorate snapshot save zoo.cfg backups/one.tar",
            restore,
            "./quorate recover zoo.cfg --yes",
            "./quorate export zoo.cfg",
            "./quorate export zoo.cfg --format jsonl --to backups/tree.jsonl",
            "./quorate set-aside zoo.cfg; ./quorate import backups/tree.jsonl zoo.cfg",
        ] {
            host.sudo(script);
            assert_eq!(
                host.sudo("find data log backups archive -user root").trim(),
                "",
                "{script}"
            );
            assert!(host.serves(SERVER), "{script}");
        }
        // The server has access only through its group.
        host.sudo(&format!(
            "chown root data log; chmod 1770 data log; {restore}"
        ));
        assert!(host.serves(SERVER));
    }

    #[test]
    #[ignore = "CI tier: needs root"]
    fn an_export_returns_the_files_to_zookeepers_user() {
        let host = Host::new();
        assert!(host.serves(SERVER));
        host.sudo(&format!(
            "chmod 755 data log; install -d -o {ZOOKEEPER} data/version-2"
        ));
        // A restore moves ZooKeeper's files aside.
        host.sudo("./quorate snapshot save zoo.cfg one.tar; ./quorate set-aside zoo.cfg");
        host.sudo("./quorate snapshot restore one.tar zoo.cfg");
        for _ in 0..2 {
            host.sudo("./quorate export zoo.cfg");
            host.run(
                ZOOKEEPER,
                "touch data/version-2/* data/version-2/new log/version-2/new",
                0,
            );
            assert_eq!(
                host.sudo("stat -c %a data/version-2/snapshot.*").trim(),
                "640"
            );
            assert!(host.serves(SERVER));
            host.run(ZOOKEEPER, "! mkdir -p data/version-2", 0);
        }
        host.sudo("./quorate export zoo.cfg; chmod 700 data/version-2");
        assert!(!host.serves(SERVER));
        assert_names(
            &host.run(SERVER, "./quorate check zoo.cfg", 3),
            &["version-2"],
        );
    }

    #[test]
    #[ignore = "CI tier: needs root"]
    fn a_fence_that_fails_does_not_stop_a_restart() {
        let host = Host::new();
        assert!(host.serves(SERVER));
        host.sudo(&format!(
            "install -d -o {ZOOKEEPER} data/version-2; ./quorate export zoo.cfg"
        ));
        // Only its owner may rename an entry of a sticky directory.
        host.sudo("chown root data; chmod 1777 data; chmod 755 log/version-2");
        for _ in 0..2 {
            assert!(host.serves(SERVER));
            host.sudo("ls data/version-2/snapshot.*");
        }
    }

    #[test]
    #[ignore = "CI tier: needs root"]
    fn root_gives_away_no_existing_file_and_none_in_a_shared_directory() {
        let host = Host::new();
        assert!(host.serves(SERVER));
        host.sudo("echo secret > private; ln -s ../private data/taken-over-from-zookeeper.tmp");
        host.sudo("./quorate export zoo.cfg; grep secret private");
        assert_eq!(host.owner("private"), ROOT);
        host.sudo("chmod 1777 backups; ./quorate snapshot save zoo.cfg backups/one.tar");
        assert_eq!(host.owner("backups/one.tar"), ROOT);
    }

    #[test]
    #[ignore = "CI tier: needs root"]
    fn root_without_capabilities_keeps_access_to_its_own_files() {
        let host = Host::new();
        assert!(host.serves(SERVER));
        host.sudo("./quorate snapshot save zoo.cfg one.tar; chmod 777 backups");
        for (name, capabilities) in [
            ("none", "-all"),
            ("chown", "-all,+chown"),
            ("override", "-all,+chown,+dac_override"),
        ] {
            let quorate =
                format!("setpriv --bounding-set {capabilities} --inh-caps -all ./quorate");
            host.sudo(&format!(
                "{quorate} snapshot restore one.tar backups/{name}; {quorate} check backups/{name}"
            ));
            host.sudo(&format!(
                "chown {SERVER} backups/{name}; chmod 777 backups/{name}"
            ));
            host.sudo(&format!(
                "{quorate} export backups/{name}; {quorate} export backups/{name}"
            ));
        }
    }
}
