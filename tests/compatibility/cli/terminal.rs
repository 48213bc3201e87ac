//! A terminal that a test types on, and looks at.

use std::path::Path;
use std::process::Command;

use quorate_tests::environment::isolated;
use quorate_tests::this_test::until;
use tempfile::TempDir;

/// A server of tmux's own, which ends with it.
pub(crate) struct Terminal {
    folder: TempDir,
}

impl Terminal {
    /// Runs a program on a screen of 100 columns and 40 lines.
    pub(crate) fn start(program: &Command) -> Self {
        let terminal = Self {
            folder: TempDir::new().unwrap(),
        };
        let mut tmux = terminal.tmux();
        tmux.args("-f /dev/null new-session -d -x 100 -y 40".split(' '));
        for (name, value) in program.get_envs() {
            if let Some(value) = value {
                let (name, value) = (name.to_string_lossy(), value.to_string_lossy());
                tmux.arg("-e").arg(format!("{name}={value}"));
            }
        }
        tmux.arg(program.get_program()).args(program.get_args());
        let started = tmux.output().unwrap();
        assert!(started.status.success(), "{started:?}");
        terminal
    }

    /// What is typed; `Enter`, `Tab` and `C-c` are keys.
    pub(crate) fn press(&self, keys: &[&str]) {
        let sent = self.tmux().arg("send-keys").args(keys).status();
        assert!(sent.unwrap().success(), "{keys:?}");
    }

    pub(crate) fn enter(&self, line: &str) {
        self.press(&["-l", line]);
        self.press(&["Enter"]);
    }

    pub(crate) fn screen(&self) -> String {
        let shown = self.tmux().args(["capture-pane", "-p"]).output();
        let shown = shown.unwrap().stdout;
        String::from_utf8_lossy(&shown).trim_end().to_owned()
    }

    /// Waits until the screen is as it should be.
    #[track_caller]
    pub(crate) fn until(&self, is_so: impl Fn(&str) -> bool) -> String {
        until(|| {
            let screen = self.screen();
            if is_so(&screen) {
                Ok(screen)
            } else {
                Err(screen)
            }
        })
    }

    /// Waits until this is on the screen.
    #[track_caller]
    pub(crate) fn until_shown(&self, text: &str) -> String {
        self.until(|screen| screen.contains(text))
    }

    /// Waits until the program has ended.
    #[track_caller]
    pub(crate) fn until_ended(&self) {
        until(|| match self.tmux().arg("has-session").output() {
            Ok(output) if output.status.success() => Err(self.screen()),
            _ => Ok(()),
        });
    }

    fn tmux(&self) -> Command {
        let mut tmux = isolated("tmux");
        let socket: &Path = self.folder.path();
        tmux.arg("-S").arg(socket.join("tmux"));
        tmux
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.tmux().arg("kill-server").output();
    }
}
