//! Chooses the user that `quorate check` acts as, and reports the files that this user cannot use.

use std::env;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use quorate_protocol::internal::shell_word;
use quorate_server::config::Config;
use quorate_server::repair::offline::access::{AccessError, check as check_access};
use rustix::process::geteuid;

use super::service::Service;
use crate::shared::files::Place;
use crate::shared::users::{User, name_of};
use crate::{Failure, platform};

/// The user that will run the server, as far as that is known.
pub(super) struct ServerUser {
    service: Option<Service>,
    /// Root runs the command, and nothing names the server's user.
    is_assumed: bool,
    /// The command no longer acts as its caller.
    pub(super) is_switched: bool,
}

impl ServerUser {
    /// Becomes that user, so that every later step has the server's permissions. For the service, also takes its variables
    /// and its working directory.
    pub(super) fn enter(named: Option<&User>, place: &mut Place) -> Result<Self, Failure> {
        let (service, caller) = (Service::of(&place.dir), geteuid());
        let of_service = service.as_ref().and_then(Service::user);
        let user = named.or(of_service.as_ref().filter(|_| caller.is_root()));
        let uid = user.map_or(caller.as_raw(), |it| it.uid);
        let service = service.filter(|_| of_service.as_ref().map_or(0, |it| it.uid) == uid);
        if let Some(service) = &service {
            add_variables(service)?;
            for path in place.log_dir.iter_mut().chain([&mut place.dir]) {
                *path = std::path::absolute(&*path).unwrap_or_else(|_| path.clone());
            }
            env::set_current_dir(service.working_directory()).ok();
        }
        if let Some(user) = user.filter(|it| it.uid != caller.as_raw()) {
            platform::become_user(user.uid, &user.groups).map_err(|error| {
                failure!(Usage: "cannot check as user {} ({error}): run the command as that user, or as root on Linux",
                    name_of(user.uid))
            })?;
        }
        let is_assumed = user.is_none() && caller.is_root();
        Ok(Self {
            service,
            is_assumed,
            is_switched: geteuid() != caller,
        })
    }

    /// Returns the first reason why the server could not use its configuration `file`, its TLS files or its directories.
    pub(super) fn error(&self, file: &Path, config: &Config) -> Option<String> {
        let audit = config.authentication.audit.as_ref();
        let optional = [&config.backup_dir, &config.archive_dir];
        let optional = optional.into_iter().chain(audit.map(|it| &it.file));
        let mut written = [&config.data_dir, &config.log_dir]
            .into_iter()
            .chain(optional.flatten());
        let forbidden = written.find_map(|it| self.service.as_ref()?.forbids(it));
        let mut read = config.required_tls_files().into_iter().chain([file.into()]);
        let hidden = read.find_map(|it| self.service.as_ref()?.hides(&it));
        forbidden
            .or(hidden)
            .or_else(|| check_access(config).err().map(|it| explain(&it)))
    }

    /// Describes the hidden paths that the configuration `file` names. A key without effect may name one too.
    pub(super) fn hidden_paths(&self, file: &Path) -> Vec<String> {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let lines = text
            .lines()
            .filter(|it| !it.trim_start().starts_with(['#', '!']));
        let values = lines.filter_map(|it| Some(Path::new(it.split_once('=')?.1.trim())));
        values
            .filter_map(|it| self.service.as_ref()?.hides(it))
            .collect()
    }

    /// Root can use any file, so its result says nothing about a server that runs as another user.
    pub(super) fn warning(&self, data_dir: &Path) -> Option<String> {
        let owner = data_dir.metadata().ok()?.uid();
        (self.is_assumed && owner != 0).then(|| {
            format!(
                "file permissions were checked for root, but {} belongs to user {}: name the server's user with --user",
                data_dir.display(),
                name_of(owner)
            )
        })
    }
}

/// Restarts this command with the service's variables that the caller has not set, if there are any.
fn add_variables(service: &Service) -> Result<(), Failure> {
    let mut missing = service.variables();
    missing.retain(|name, _| env::var_os(name).is_none());
    if missing.is_empty() {
        return Ok(());
    }
    let mut command = Command::new(platform::own_executable());
    let error = command
        .arg0("quorate")
        .args(env::args_os().skip(1))
        .envs(missing)
        .exec();
    bail!(Other: "cannot apply the variables of quorate.service ({error}): check /etc/default/quorate")
}

/// The name of the user that this command acts as.
pub(crate) fn user_name() -> String {
    name_of(geteuid().as_raw())
}

/// Adds the user and a remedy to an error.
pub(crate) fn explain(error: &AccessError) -> String {
    let (user, path) = (user_name(), shell_word(error.path.display()));
    let remedy = match error.path.metadata() {
        _ if error.source.kind() != std::io::ErrorKind::PermissionDenied => {
            "correct the path, or mount a writable volume there".to_owned()
        }
        Err(_) => {
            "create it for that user, and let that user enter its parent directories".to_owned()
        }
        Ok(found) if found.uid() == geteuid().as_raw() => format!("run `chmod u+rwX {path}`"),
        Ok(found) => format!(
            "it belongs to user {}, so run `chown {} {path}`, and likewise for the server's other files",
            name_of(found.uid()),
            shell_word(&user)
        ),
    };
    format!(
        "user {user} {error}: {remedy}; or run the check as the server's user, if that is another one"
    )
}
