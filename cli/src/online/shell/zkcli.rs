//! Translates zkCli commands into Quorate commands.
//!
//! zkCli's one-letter options become long options. The positional arguments of older versions, such as the version in
//! `set /a data 3`, are accepted too. Other commands pass through unchanged.

use std::time::Duration;

/// A parsed line of shell input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Line {
    /// A command that also exists on the command line.
    Command(Vec<String>),
    /// A command, plus a one-shot watch that reports the next change of the path.
    Watched(Vec<String>, String),
    /// A command that exists only in the shell.
    Builtin(Builtin),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Builtin {
    AddAuth { scheme: String, proof: String },
    AddWatch { path: String, recursive: bool },
    RemoveWatches { path: String },
    PrintWatches(Option<bool>),
    WhoAmI,
    CountDescendants { path: String },
    Ephemerals { below: String },
    Reconfigure(Reconfigure),
    Connect { server: Option<String> },
    Close,
    History,
    Redo { number: usize },
    Version,
    Help { command: Option<String> },
    Quit,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reconfigure {
    pub(super) joining: Vec<String>,
    pub(super) leaving: Vec<String>,
    pub(super) members: Vec<String>,
    pub(super) version: Option<i64>,
}

/// Parses a line. `words` must not be empty.
pub(super) fn understand(words: Vec<String>) -> Result<Line, String> {
    let mut given = Given::new(words);
    let name = given.name.clone();
    let builtin = match name.as_str() {
        "quit" | "exit" => Builtin::Quit,
        "help" | "?" => Builtin::Help {
            command: given.take(),
        },
        "history" => Builtin::History,
        "redo" => Builtin::Redo {
            number: given.number("a number from 'history'")?,
        },
        "version" => Builtin::Version,
        "close" => Builtin::Close,
        "connect" => Builtin::Connect {
            server: given.take(),
        },
        "whoami" | "whoAmI" => Builtin::WhoAmI,
        "addauth" | "addAuth" => Builtin::AddAuth {
            scheme: given.must("a scheme, such as digest")?,
            proof: given.take().unwrap_or_default(),
        },
        "printwatches" | "printWatches" => Builtin::PrintWatches(match given.take().as_deref() {
            None => None,
            Some("on") => Some(true),
            Some("off") => Some(false),
            Some(_) => return Err("printwatches: expected on or off".to_owned()),
        }),
        "addWatch" | "addwatch" => {
            let mode = given.option("-m");
            let recursive = mode.is_none_or(|mode| mode.to_uppercase().contains("RECURSIVE"));
            let path = given.must("a path")?;
            Builtin::AddWatch { path, recursive }
        }
        "removewatches" | "removeWatches" => {
            for flag in ["-c", "-d", "-a", "-l"] {
                given.flag(flag);
            }
            Builtin::RemoveWatches {
                path: given.must("a path")?,
            }
        }
        "getAllChildrenNumber" => Builtin::CountDescendants {
            path: given.must("a path")?,
        },
        "getEphemerals" => Builtin::Ephemerals {
            below: given.take().unwrap_or_else(|| "/".to_owned()),
        },
        "reconfig" => Builtin::Reconfigure(given.reconfigure()?),
        _ => return Ok(given.command()),
    };
    given.nothing_left()?;
    Ok(Line::Builtin(builtin))
}

/// A command name and the arguments that have not been consumed yet.
struct Given {
    name: String,
    words: Vec<String>,
}

impl Given {
    fn new(mut words: Vec<String>) -> Self {
        let name = words.remove(0);
        Self { name, words }
    }

    fn take(&mut self) -> Option<String> {
        (!self.words.is_empty()).then(|| self.words.remove(0))
    }

    fn must(&mut self, what: &str) -> Result<String, String> {
        self.take()
            .ok_or_else(|| format!("{}: {what} is missing", self.name))
    }

    fn number(&mut self, what: &str) -> Result<usize, String> {
        let word = self.must(what)?;
        word.parse()
            .map_err(|_| format!("{}: {word} is not {what}", self.name))
    }

    fn nothing_left(&self) -> Result<(), String> {
        match self.words.first() {
            None => Ok(()),
            Some(word) => Err(format!("{}: unexpected argument {word}", self.name)),
        }
    }

    /// Removes a flag, and returns whether it was present.
    fn flag(&mut self, flag: &str) -> bool {
        let at = self.words.iter().position(|word| word == flag);
        at.map(|at| self.words.remove(at)).is_some()
    }

    /// Removes an option and returns its value.
    fn option(&mut self, option: &str) -> Option<String> {
        let at = self.words.iter().position(|word| word == option)?;
        if at + 1 == self.words.len() {
            return None;
        }
        self.words.remove(at);
        Some(self.words.remove(at))
    }

    /// Removes and returns the positional argument that follows the first `count` of them.
    fn beyond(&mut self, count: usize) -> Option<String> {
        let mut places = (0..self.words.len()).filter(|&at| !self.words[at].starts_with('-'));
        let at = places.nth(count)?;
        Some(self.words.remove(at))
    }

    fn path(&self) -> String {
        let path = self.words.iter().find(|word| word.starts_with('/'));
        path.cloned().unwrap_or_else(|| "/".to_owned())
    }

    /// Builds the equivalent Quorate command, translating zkCli's options.
    fn command(mut self) -> Line {
        let mut ours: Vec<String> = Vec::new();
        let mut watched = false;
        let mut name = vec![self.name.clone()];
        match self.name.as_str() {
            "ls" | "ls2" => {
                watched = self.flag("-w") | self.old_watch();
                self.rename(&[("-s", "--long"), ("-R", "--recursive")], &mut ours);
                if self.name == "ls2" {
                    ours.push("--long".to_owned());
                }
                name = words(&["ls"]);
            }
            "get" => {
                watched = self.flag("-w") | self.old_watch();
                self.rename(&[("-s", "--stat")], &mut ours);
            }
            "stat" => watched = self.flag("-w") | self.old_watch(),
            "set" => {
                self.flag("-s");
                self.version(&mut ours);
                if let Some(version) = self.beyond(2) {
                    ours.extend(["--if-version".to_owned(), version]);
                }
            }
            "create" => self.create(&mut ours),
            "delete" | "rm" => {
                self.version(&mut ours);
                if self.name == "delete"
                    && let Some(version) = self.beyond(1)
                {
                    ours.extend(["--if-version".to_owned(), version]);
                }
                name = words(&["rm"]);
            }
            "deleteall" | "rmr" => {
                self.option("-b");
                name = words(&["rm", "--recursive"]);
            }
            "getAcl" | "getacl" => {
                self.flag("-s");
                name = words(&["acl", "get"]);
            }
            "setAcl" | "setacl" => {
                self.flag("-s");
                self.version(&mut ours);
                self.rename(&[("-R", "--recursive")], &mut ours);
                self.split_acl();
                name = words(&["acl", "set"]);
            }
            "listquota" => name = words(&["quota", "get"]),
            "setquota" => {
                for (short, long) in QUOTAS {
                    if let Some(value) = self.option(short) {
                        ours.extend([long.to_owned(), value]);
                    }
                }
                name = words(&["quota", "set"]);
            }
            "delquota" => {
                self.rename(&QUOTAS, &mut ours);
                name = words(&["quota", "rm"]);
            }
            "config" => {
                watched = self.flag("-w");
                let _ = (self.flag("-c"), self.flag("-s"));
                name = words(&["get", "/zookeeper/config"]);
            }
            _ => {}
        }
        let path = match self.name.as_str() {
            "config" => "/zookeeper/config".to_owned(),
            _ => self.path(),
        };
        name.extend(ours);
        name.extend(self.words);
        match watched {
            true => Line::Watched(name, path),
            false => Line::Command(name),
        }
    }

    fn create(&mut self, ours: &mut Vec<String>) {
        let options = [
            ("-s", "--sequential"),
            ("-e", "--ephemeral"),
            ("-c", "--container"),
        ];
        self.rename(&options, ours);
        if let Some(ttl) = self.option("-t") {
            // zkCli's TTL is in milliseconds.
            let ttl = match ttl.parse() {
                Ok(ms) => humantime::format_duration(Duration::from_millis(ms))
                    .to_string()
                    .replace(' ', ""),
                Err(_) => ttl,
            };
            ours.extend(["--ttl".to_owned(), ttl]);
        }
        if let Some(acl) = self.beyond(2) {
            for entry in acl.split(',') {
                ours.extend(["--acl".to_owned(), entry.to_owned()]);
            }
        }
    }

    fn rename(&mut self, options: &[(&str, &str)], ours: &mut Vec<String>) {
        for (short, long) in options {
            if self.flag(short) {
                ours.push((*long).to_owned());
            }
        }
    }

    fn version(&mut self, ours: &mut Vec<String>) {
        if let Some(version) = self.option("-v") {
            ours.extend(["--if-version".to_owned(), version]);
        }
    }

    /// Removes the watch argument of ZooKeeper 3.4 (`get /a true`, `get /a watch`), and returns whether it was present.
    fn old_watch(&mut self) -> bool {
        let last = self.words.last().map(String::as_str);
        let is_watch = self.words.len() > 1 && matches!(last, Some("true" | "watch" | "1"));
        if is_watch {
            self.words.pop();
        }
        is_watch
    }

    /// Splits the comma-separated entries of `setAcl /a world:anyone:r,digest:..` into one argument each.
    fn split_acl(&mut self) {
        let all = std::mem::take(&mut self.words);
        for word in all {
            match word.starts_with(['/', '-']) {
                true => self.words.push(word),
                false => self.words.extend(word.split(',').map(str::to_owned)),
            }
        }
    }

    fn reconfigure(&mut self) -> Result<Reconfigure, String> {
        self.flag("-s");
        let list = |text: Option<String>| -> Vec<String> {
            let text = text.unwrap_or_default();
            let entries = text.split(',').map(str::trim);
            entries
                .filter(|entry| !entry.is_empty())
                .map(str::to_owned)
                .collect()
        };
        let version = match self.option("-v") {
            None => None,
            Some(text) => {
                let version = i64::from_str_radix(text.trim_start_matches("0x"), 16);
                Some(version.map_err(|_| format!("reconfig: {text} is not a version"))?)
            }
        };
        let mut leaving = list(self.option("-remove"));
        let mut joining = list(self.option("-add"));
        // Both options may be repeated.
        while let Some(more) = self.option("-remove") {
            leaving.extend(list(Some(more)));
        }
        while let Some(more) = self.option("-add") {
            joining.extend(list(Some(more)));
        }
        Ok(Reconfigure {
            joining,
            leaving,
            members: list(self.option("-members")),
            version,
        })
    }
}

const QUOTAS: [(&str, &str); 4] = [
    ("-n", "--count"),
    ("-b", "--bytes"),
    ("-N", "--hard-count"),
    ("-B", "--hard-bytes"),
];

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::words::words;
    use super::*;

    #[test]
    fn zkcli_commands_translate_to_quorate_commands() {
        for (typed, expected) in [
            ("ls /", "ls /"),
            ("ls -R /a", "ls --recursive /a"),
            ("ls -s /a", "ls --long /a"),
            ("get -s /a", "get --stat /a"),
            ("set /a data", "set /a data"),
            ("set -v 3 /a data", "set --if-version 3 /a data"),
            ("set /a data 3", "set --if-version 3 /a data"),
            ("create /a", "create /a"),
            (
                "create -s -e /a data",
                "create --sequential --ephemeral /a data",
            ),
            (
                "create -e /a data -s",
                "create --sequential --ephemeral /a data",
            ),
            ("create -t 5000 /a data", "create --ttl 5s /a data"),
            (
                "create /a data world:anyone:r,ip:10.0.0.1:cdrwa",
                "create --acl world:anyone:r --acl ip:10.0.0.1:cdrwa /a data",
            ),
            ("delete /a 3", "rm --if-version 3 /a"),
            ("delete -v 3 /a", "rm --if-version 3 /a"),
            ("deleteall /a -b 100", "rm --recursive /a"),
            ("rmr /a", "rm --recursive /a"),
            ("getAcl /a", "acl get /a"),
            (
                "setAcl -R /a world:anyone:r,ip:::1:r",
                "acl set --recursive /a world:anyone:r ip:::1:r",
            ),
            (
                "setquota -n 5 -B 100 /a",
                "quota set --count 5 --hard-bytes 100 /a",
            ),
            ("delquota -n /a", "quota rm --count /a"),
            ("listquota /a", "quota get /a"),
            ("find / --name x", "find / --name x"),
        ] {
            let line = understand(words(typed).expect("whole words"));
            let expected = expected.split(' ').map(str::to_owned).collect();
            assert_eq!(line, Ok(Line::Command(expected)), "{typed}");
        }
    }

    #[test]
    fn old_and_new_watch_syntax_are_accepted() {
        for typed in ["get -w /a", "get /a watch", "get /a true"] {
            let line = understand(words(typed).expect("whole words"));
            let expected = Line::Watched(vec!["get".to_owned(), "/a".to_owned()], "/a".to_owned());
            assert_eq!(line, Ok(expected), "{typed}");
        }
    }

    #[test]
    fn members_are_read_from_lists_and_from_several_options() {
        let line = words(
            "reconfig -remove 3 -add 'server.5=h:1:2;3' -add \"server.6=h:4:5;6\" -v 100000003",
        );
        let line = understand(line.expect("whole words"));
        let expected = Reconfigure {
            joining: vec!["server.5=h:1:2;3".to_owned(), "server.6=h:4:5;6".to_owned()],
            leaving: vec!["3".to_owned()],
            members: vec![],
            version: Some(0x1_0000_0003),
        };
        assert_eq!(line, Ok(Line::Builtin(Builtin::Reconfigure(expected))));
    }
}
