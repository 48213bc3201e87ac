//! The operations that ZooKeeper does not have. They write in one small tree that all clients share, and read anywhere.

use quorate_checker::history::{CreateKind, Path, Request};
use quorate_protocol::extension::{
    CheckStat, ExtendedRead, ExtendedWrite, FilteredList, GetChanges, GetChildrenAfter,
    GetChildrenPaginated, ListWithData, Subtree,
};
use quorate_protocol::request::{Check, Create, Delete};
use quorate_protocol::{AclEntry, Zxid};

use super::Deeds;
use crate::places::{ACLS, Places, acl};

const TOP: &str = "/x";

impl Deeds {
    pub(super) fn extended(&mut self, subtree: u64) -> Vec<Request> {
        let path = self.place();
        vec![match self.dice.below(12) {
            0 | 1 => {
                let ends = path.match_indices('/').skip(1).map(|(at, _)| at);
                let paths = ends.chain([path.len()]).map(|end| path[..end].to_owned());
                Request::Multi(paths.map(|path| self.if_missing(path)).collect())
            }
            2 | 3 => self.extended_write(),
            4 => Request::Multi((0..3).map(|_| self.extended_write()).collect()),
            5 => match self.dice.below(4) {
                0 => Request::GetAcl { path: path.into() },
                1 => Request::AddWatch {
                    path: path.into(),
                    recursive: true,
                },
                2 => self.create(
                    format!("{path}/n-").into(),
                    CreateKind::PersistentSequential,
                ),
                _ => self.get(path.into()),
            },
            6 => {
                let exists = Request::Exists {
                    path: path.into(),
                    watch: false,
                };
                let lists = [(); 2].map(|()| self.extended_read(subtree, false));
                Request::MultiRead([exists].into_iter().chain(lists).collect())
            }
            _ => {
                let watch = self.dice.permille(self.watches);
                self.extended_read(subtree, watch)
            }
        }]
    }

    fn place(&mut self) -> String {
        let depth = [0, 1, 1, 2, 2, 3][self.dice.index(6)];
        let names = (0..depth).map(|_| ["/a", "/b", "/c"][self.dice.index(3)]);
        TOP.to_owned() + &names.collect::<String>()
    }

    fn small(&mut self, bound: u64) -> i32 {
        i32::try_from(self.dice.below(bound)).unwrap_or(0)
    }

    fn if_missing(&mut self, path: String) -> Request {
        let is_top = path == TOP;
        let acl = match self.dice.below(12) {
            0 if !is_top => acl(self.dice.below(ACLS)),
            1 if !is_top => acl(self.dice.below(ACLS))
                .into_iter()
                .map(AclEntry::inherited)
                .collect(),
            _ => acl(0),
        };
        let flags = i32::from(!is_top && self.dice.permille(100));
        let data = self.value().0;
        Request::ExtendedWrite(ExtendedWrite::CreateIfNotExists(Create {
            path,
            data,
            acl,
            flags,
        }))
    }

    fn extended_write(&mut self) -> Request {
        let (path, version) = (self.place(), self.small(3) - 1);
        let seen = self.seen.get(&*path).copied();
        Request::ExtendedWrite(match self.dice.below(7) {
            0 => ExtendedWrite::CheckNotExists(Check { path, version }),
            1 => ExtendedWrite::CheckStat(CheckStat {
                path,
                version: -1,
                stat: seen.unwrap_or_default(),
            }),
            2 => ExtendedWrite::TryRemove(Delete { path, version }),
            3 | 4 => ExtendedWrite::RemoveRecursive(Subtree {
                path,
                limit: self.small(12),
            }),
            5 => return self.set(Path::from(path), -1),
            _ => return self.if_missing(path),
        })
    }

    fn extended_read(&mut self, subtree: u64, watch: bool) -> Request {
        let path = match self.dice.below(6) {
            0 => Places::top(subtree).to_string(),
            1 => Places::numbered(subtree).to_string(),
            _ => self.place(),
        };
        let (limit, kind) = (self.small(4), [0, 1, 2][self.dice.index(3)]);
        let [one, other] = [(); 2].map(|()| self.dice.permille(500));
        let earlier = self.zxids.get(self.dice.index(self.zxids.len() + 1));
        let since = Zxid(earlier.copied().unwrap_or(0));
        Request::ExtendedRead(match self.dice.below(8) {
            0 => ExtendedRead::FilteredList(FilteredList { path, watch, kind }),
            1 => ExtendedRead::FilteredListWithStatsAndData(ListWithData {
                path,
                watch,
                kind,
                with_stats: one,
                with_data: other,
            }),
            2 => ExtendedRead::ListRecursive(Subtree {
                path,
                limit: limit * 3,
            }),
            3 => {
                let from = (since, one.into());
                ExtendedRead::GetChildrenPaginated(GetChildrenPaginated {
                    path,
                    limit: limit + 1,
                    from,
                    watch,
                })
            }
            4 => {
                let after = ["", "a", "m"][usize::from(kind)].to_owned();
                ExtendedRead::GetChildrenAfter(GetChildrenAfter {
                    path,
                    after,
                    limit,
                    watch,
                })
            }
            _ => ExtendedRead::GetChanges(GetChanges {
                path,
                since,
                recursive: one,
                with_data: other,
            }),
        })
    }
}
