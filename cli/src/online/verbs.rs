//! The commands that are clients of servers: for each a file, and a line in either list.

use std::pin::Pin;

use super::browse::{cp, diff, du, edit, find, grep, tree, watch};
use super::cluster::{health, limits, membership, sessions, status, top};
use super::etcd::kv;
use super::lock::{ask, elect, hold, limit, penalties, who};
use super::znode::{acl, create, get, ls, quota, rm, set, stat, sync, txn};
use super::{Cli, undo};
use crate::{Exit, Failure};

#[derive(clap::Subcommand)]
pub(crate) enum Verb {
    Get(get::Get),
    Set(set::Set),
    Create(create::Create),
    Rm(rm::Rm),
    Ls(ls::Ls),
    Stat(stat::Stat),
    #[command(subcommand)]
    Acl(acl::Acl),
    #[command(subcommand)]
    Quota(quota::Verb),
    Txn(txn::Txn),
    Sync(sync::Sync),
    Tree(tree::Tree),
    Find(find::Find),
    Grep(grep::Grep),
    Du(du::Du),
    Cp(cp::Cp),
    Diff(diff::Diff),
    Undo(Box<undo::Undo>),
    Edit(edit::Edit),
    Watch(watch::Watch),
    Lock(Box<hold::Hold>),
    Elect(Box<elect::Elect>),
    Who(who::Who),
    StepDown(ask::StepDown),
    Transfer(ask::Transfer),
    Revoke(ask::Revoke),
    ClearPenalties(penalties::ClearPenalties),
    SetLimit(limit::SetLimit),
    Kv(kv::Kv),
    Status(status::Status),
    Health(health::Health),
    Members(membership::Members),
    Sessions(sessions::Sessions),
    Top(top::Top),
    Limits(Box<limits::Limits>),
}

impl Verb {
    /// Behind a pointer: all commands would else be compiled again for each caller, and each way in which a runtime may
    /// wait for one.
    pub(super) fn run(
        self,
        cli: &Cli,
    ) -> Pin<Box<dyn Future<Output = Result<Exit, Failure>> + '_>> {
        Box::pin(async move {
            Ok(match &self {
                Self::Get(given) => get::run(cli, given).await?.into(),
                Self::Set(given) => set::run(cli, given).await?.into(),
                Self::Create(given) => create::run(cli, given).await?,
                Self::Rm(given) => rm::run(cli, given).await?.into(),
                Self::Ls(given) => ls::run(cli, given).await?.into(),
                Self::Stat(given) => stat::run(cli, given).await?.into(),
                Self::Acl(given) => acl::run(cli, given).await?.into(),
                Self::Quota(given) => quota::run(cli, given).await?.into(),
                Self::Txn(given) => txn::run(cli, given).await?.into(),
                Self::Sync(given) => sync::run(cli, given).await?.into(),
                Self::Tree(given) => tree::run(cli, given).await?,
                Self::Find(given) => find::run(cli, given).await?,
                Self::Grep(given) => grep::run(cli, given).await?,
                Self::Du(given) => du::run(cli, given).await?,
                Self::Cp(given) => cp::run(cli, given).await?,
                Self::Diff(given) => diff::run(cli, given).await?,
                Self::Undo(given) => undo::run(cli, given).await?,
                Self::Edit(given) => edit::run(cli, given).await?.into(),
                Self::Watch(given) => watch::run(cli, given).await?,
                Self::Lock(given) => hold::run(cli, given).await?,
                Self::Elect(given) => elect::run(cli, given).await?,
                Self::Who(given) => who::run(cli, given).await?.into(),
                Self::StepDown(given) => ask::step_down(cli, given).await?.into(),
                Self::Transfer(given) => ask::transfer(cli, given).await?.into(),
                Self::Revoke(given) => ask::revoke(cli, given).await?.into(),
                Self::ClearPenalties(given) => penalties::clear(cli, given).await?.into(),
                Self::SetLimit(given) => limit::run(cli, given).await?.into(),
                Self::Kv(given) => kv::run(cli, given).await?.into(),
                Self::Status(_) => status::run(cli).await?,
                Self::Health(given) => health::run(cli, given).await?,
                Self::Members(given) => membership::run(cli, given).await?.into(),
                Self::Sessions(given) => sessions::run(cli, given).await?.into(),
                Self::Top(given) => top::run(cli, given).await?.into(),
                Self::Limits(given) => limits::run(cli, given).await?.into(),
            })
        })
    }
}
