//! `quorate acl`: shows and changes a znode's access control list.

mod digest;
mod entry;

use quorate_client::{AclEntry, Perms};

use self::digest::Digest;
pub(in crate::online) use self::entry::entries;
pub(super) use self::entry::identity;
use crate::online::is_system;
use crate::online::verb::*;
use crate::shared::lines::entry_text;

/// The maximum number of writes in flight.
const PIPELINED: usize = 256;
/// The maximum number of attempts to change an ACL that other clients change concurrently.
const ATTEMPTS: usize = 16;

const ENTRIES: &str = "SCHEME:ID:PERMISSIONS, as in zkCli. Permissions: r (read), w (write), c (create children), d \
    (delete children), a (admin)";

/// Show or change a znode's access control list
#[derive(clap::Subcommand)]
#[command(
    disable_help_subcommand = true,
    after_help = "An ACL applies only to its own znode, not to the children. An entry prefixed with inherit: is also \
        copied to descendants created later; add --recursive to apply it to existing descendants too.\n\n\
        Examples:\n  \
        quorate acl get /app\n  \
        quorate acl set /app world:anyone:r auth::cdrwa --auth digest:ann:secret\n  \
        quorate acl set /app inherit:auth::cdrwa --recursive --auth digest:ann:secret\n  \
        quorate acl add /app digest:$(quorate acl digest bob:secret):cdrw"
)]
pub(crate) enum Acl {
    /// Print the ACL, one entry per line
    Get {
        /// Znode path
        #[arg(id = "PATH")]
        path: String,
    },
    /// Replace the ACL
    Set(Set),
    /// Add entries or permissions to the ACL
    Add {
        /// Znode path
        #[arg(id = "PATH")]
        path: String,
        #[arg(id = "ENTRY", required = true, help = ENTRIES)]
        entries: Vec<String>,
    },
    /// Remove entries or permissions from the ACL
    Rm {
        /// Znode path
        #[arg(id = "PATH")]
        path: String,
        /// SCHEME:ID to remove an identity, or SCHEME:ID:PERMISSIONS to remove only those permissions
        #[arg(id = "ENTRY", required = true)]
        entries: Vec<String>,
    },
    Digest(Digest),
}

#[derive(clap::Args)]
pub(crate) struct Set {
    /// Znode path
    #[arg(id = "PATH")]
    path: String,
    #[arg(id = "ENTRY", required = true, help = ENTRIES)]
    entries: Vec<String>,
    /// Also set the ACL of all descendants, except /zookeeper
    #[arg(long, short, conflicts_with = "if_version")]
    recursive: bool,
    /// Set the ACL only if its version (aversion) is N
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    if_version: Option<i32>,
}

pub(crate) async fn run(cli: &Cli, given: &Acl) -> Result<(), Failure> {
    match given {
        Acl::Get { path } => get(cli, path).await?,
        Acl::Set(given) => set(cli, given).await?,
        Acl::Add { path, entries } => {
            let more = self::entries(entries)?;
            change(cli, path, |acl| Ok(add(acl, &more))).await?;
        }
        Acl::Rm { path, entries } => {
            let gone: Vec<_> = entries.iter().map(|text| identity(text)).collect();
            change(cli, path, |acl| take_away(acl, &gone)).await?;
        }
        Acl::Digest(given) => digest::run(cli, given)?,
    }
    Ok(())
}

#[derive(Serialize)]
struct Value<'a> {
    path: &'a str,
    acl: &'a [String],
    aversion: i32,
}

async fn get(cli: &Cli, path: &str) -> Result<(), Failure> {
    let client = cli.client().await?;
    let (acl, stat) = asked(client, client.acl(path)).await?;
    let acl: Vec<String> = acl.iter().map(entry_text).collect();
    match cli.output.format {
        Format::Json | Format::Yaml => cli.output.value(&Value {
            path,
            acl: &acl,
            aversion: stat.aversion,
        }),
        _ => cli.output.lines("entry", &acl),
    }
}

async fn set(cli: &Cli, given: &Set) -> Result<(), Failure> {
    let path = &given.path;
    let acl = entries(&given.entries)?;
    allow_lock_out(cli, path, &acl)?;
    let client = cli.client().await?;
    if given.recursive {
        return set_below(client, path, &acl).await;
    }
    let set = client.set_acl(path, acl);
    match given.if_version {
        Some(version) => asked(client, set.if_version(version)).await?,
        None => asked(client, set.idempotent()).await?,
    };
    Ok(())
}

async fn set_below(client: &Client, path: &str, acl: &[AclEntry]) -> Result<(), Failure> {
    let mut all = asked(client, client.list_recursive(path)).await?;
    // Skip system znodes unless `path` is one: `/zookeeper/config` rejects the change, which would leave the remaining
    // znodes unchanged.
    if !is_system(client, path) {
        all.retain(|it| !is_system(client, it));
    }
    for batch in all.chunks(PIPELINED) {
        let sets: Vec<_> = batch
            .iter()
            .map(|path| client.set_acl(path, acl).idempotent().send())
            .collect();
        for set in sets {
            match set.await {
                // The znode was deleted after the listing.
                Err(error) if error.is(Reason::NoNode) => {}
                Err(error) => {
                    if all.len() > 1 {
                        say!(err: "quorate: the new ACL may have been applied to only some of the znodes");
                    }
                    return Err(explained(client, error).await);
                }
                Ok(_) => {}
            }
        }
    }
    Ok(())
}

/// Applies `change` to the ACL with compare-and-set, retrying after concurrent changes.
async fn change(
    cli: &Cli,
    path: &str,
    change: impl Fn(Vec<AclEntry>) -> Result<Vec<AclEntry>, Failure>,
) -> Result<(), Failure> {
    let client = cli.client().await?;
    let mut attempt = 0;
    loop {
        attempt += 1;
        let (old, stat) = asked(client, client.acl(path)).await?;
        let new = change(old.clone())?;
        if new == old {
            return Ok(());
        }
        if new.is_empty() {
            bail!(Usage: "{}: the ACL would be empty: use 'acl set' to replace it", escaped(path));
        }
        allow_lock_out(cli, path, &new)?;
        match client.set_acl(path, new).if_version(stat.aversion).await {
            Err(error) if error.is(Reason::BadVersion) && attempt < ATTEMPTS => {}
            Err(error) => return Err(explained(client, error).await),
            Ok(_) => return Ok(()),
        }
    }
}

/// Asks for confirmation if no entry grants `a`, because only a superuser could then change the ACL again.
fn allow_lock_out(cli: &Cli, path: &str, acl: &[AclEntry]) -> Result<(), Failure> {
    if acl.iter().any(|entry| entry.perms.intersects(Perms::ADMIN)) {
        return Ok(());
    }
    cli.confirm(&format!(
        "No entry grants the admin permission (a), so only a superuser could change the ACL of {} again. Set it?",
        escaped(path)
    ))
}

fn add(mut acl: Vec<AclEntry>, more: &[AclEntry]) -> Vec<AclEntry> {
    for entry in more {
        let known = acl
            .iter_mut()
            .find(|known| known.scheme == entry.scheme && known.id == entry.id);
        match known {
            Some(known) => known.perms = known.perms | entry.perms,
            None => acl.push(entry.clone()),
        }
    }
    acl
}

/// Removes permissions from `acl`. Each item of `gone` is an identity and the permissions that it loses. A `digest`
/// user may be given without the hash.
fn take_away(mut acl: Vec<AclEntry>, gone: &[(String, Perms)]) -> Result<Vec<AclEntry>, Failure> {
    for (identity, perms) in gone {
        let mut is_there = false;
        for entry in &mut acl {
            let scheme = entry.scheme.as_deref().unwrap_or_default();
            let id = entry.id.as_deref().unwrap_or_default();
            let is_user = entry.grantee().0 == "digest";
            let whole = format!("{scheme}:{id}");
            // An identity matches its entries with and without the `inherit:` prefix.
            let plain = whole.strip_prefix("inherit:").unwrap_or(&whole);
            let rest = whole
                .strip_prefix(identity.as_str())
                .or(plain.strip_prefix(identity.as_str()));
            if rest.is_some_and(|rest| rest.is_empty() || is_user && rest.starts_with(':')) {
                is_there = true;
                entry.perms = Perms(entry.perms.0 & !perms.0);
            }
        }
        if !is_there {
            bail!(NotFound: "the ACL has no entry for {}: list the entries with 'acl get', and give SCHEME:ID, as in \
                digest:bob",
                escaped(identity));
        }
    }
    acl.retain(|entry| entry.perms != Perms(0));
    Ok(acl)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(texts: &[&str]) -> Vec<AclEntry> {
        let texts: Vec<_> = texts.iter().map(|&text| text.to_owned()).collect();
        entries(&texts).expect("entries")
    }

    #[test]
    fn permissions_are_added_and_removed_by_identity() {
        let old = acl(&["world:anyone:r", "ip:10.0.0.1:cdrwa"]);
        let new = add(old.clone(), &acl(&["world:anyone:w", "ip:10.0.0.2:r"]));
        assert_eq!(
            new,
            acl(&["world:anyone:rw", "ip:10.0.0.1:cdrwa", "ip:10.0.0.2:r"])
        );
        let gone = [identity("world:anyone"), identity("ip:10.0.0.1:a")];
        let left = take_away(new.clone(), &gone).expect("all are there");
        assert_eq!(left, acl(&["ip:10.0.0.1:cdrw", "ip:10.0.0.2:r"]));
        let failure = take_away(new, &[identity("ip:10.0.0.3")]).expect_err("it is not there");
        assert_eq!(failure.exit, Exit::NotFound);
        let users = acl(&[
            "digest:bob:AAAAAAAAAAAAAAAAAAAAAAAAAAA=:r",
            "digest:bobby:AAAAAAAAAAAAAAAAAAAAAAAAAAA=:r",
        ]);
        let left = take_away(users.clone(), &[identity("digest:bob")]).expect("he is there");
        assert_eq!(left, users[1..]);
        let both = acl(&["world:anyone:r", "inherit:world:anyone:r"]);
        assert_eq!(
            take_away(both, &[identity("world:anyone")]).expect("they are there"),
            []
        );
    }
}
