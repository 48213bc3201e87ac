//! Request builders: the encoding of each request and the reply that it expects.

pub(crate) const ALL: i32 = 31;
pub(crate) const READ: i32 = 1;
pub(crate) const WRITE: i32 = 2;
pub(crate) const CREATE: i32 = 4;
pub(crate) const DELETE: i32 = 8;
pub(crate) const ADMIN: i32 = 16;

/// An access control entry: permissions, scheme, id.
pub(crate) type Entry<'a> = (i32, &'a str, &'a str);
pub(crate) const OPEN: &[Entry<'static>] = &[anyone(ALL)];

pub(crate) const fn anyone(permissions: i32) -> Entry<'static> {
    (permissions, "world", "anyone")
}

/// A request body under construction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Body {
    pub(crate) bytes: Vec<u8>,
    /// The path at the start of the body.
    path: String,
}

impl Body {
    fn of(path: &str) -> Self {
        let path = path.to_owned();
        let bytes = Self::default().text(&path).bytes;
        Self { bytes, path }
    }

    pub(crate) fn int(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(crate) fn long(self, value: i64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(crate) fn bool(self, value: bool) -> Self {
        self.raw(&[u8::from(value)])
    }

    pub(crate) fn raw(mut self, bytes: &[u8]) -> Self {
        self.bytes.extend(bytes);
        self
    }

    fn length(self, length: usize) -> Self {
        self.int(i32::try_from(length).expect("what a test sends is short"))
    }

    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        self.length(bytes.len()).raw(bytes)
    }

    pub(crate) fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    pub(crate) fn texts(self, texts: &[&str]) -> Self {
        let counted = self.length(texts.len());
        texts.iter().fold(counted, |body, text| body.text(text))
    }

    pub(crate) fn acl(self, entries: &[Entry<'_>]) -> Self {
        let counted = self.length(entries.len());
        entries
            .iter()
            .fold(counted, |body, (permissions, scheme, id)| {
                body.int(*permissions).text(scheme).text(id)
            })
    }
}

/// The layout of a successful reply's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Nothing,
    Path,
    PathStat,
    Stat,
    DataStat,
    AclStat,
    /// Like `AclStat`, but the order of the entries is unspecified.
    AclSetStat,
    Names,
    NamesStat,
    Number,
    Results,
    Users,
}

/// The requirement on a reply's zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbered {
    /// A new zxid, larger than all earlier ones.
    Write,
    /// The last applied zxid, at least as large as any that this connection has seen.
    Read,
    /// No requirement. The zxid is printed unless it meets the rule for a read.
    Other,
}

/// One request, ready to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// The label in the transcript: the operation and its path.
    pub(crate) name: String,
    pub(crate) op: i32,
    pub(crate) body: Body,
    pub(crate) shape: Shape,
    pub(crate) numbered: Numbered,
}

impl Request {
    fn new(name: &str, op: i32, numbered: Numbered, shape: Shape, body: Body) -> Self {
        let path = body.path.escape_default();
        Self {
            name: format!("{name} {path}").trim_end().to_owned(),
            op,
            body,
            shape,
            numbered,
        }
    }

    /// Builds a request that is invalid, or is rejected before it becomes a write.
    pub(crate) fn odd(op: i32, body: Body) -> Self {
        Self::new(
            &format!("op {op}"),
            op,
            Numbered::Other,
            Shape::Nothing,
            body,
        )
    }

    /// Marks a `get_acl` whose entries may come in any order.
    pub(crate) fn unordered(mut self) -> Self {
        self.shape = Shape::AclSetStat;
        self
    }

    /// Appends trailing bytes to the request.
    pub(crate) fn followed_by(mut self, bytes: &[u8]) -> Self {
        self.body = self.body.raw(bytes);
        self
    }

    /// Replaces the body, and appends `what` to the label.
    pub(crate) fn with_body(mut self, what: &str, body: Body) -> Self {
        self.name = format!("{}, {what}", self.name);
        self.body = body;
        self.numbered = Numbered::Other;
        self
    }

    /// Truncates the body to `length` bytes.
    pub(crate) fn cut_to(self, length: usize) -> Self {
        let body = Body::default().raw(&self.body.bytes[..length]);
        self.with_body(&format!("{length} bytes of it"), body)
    }
}

fn write(name: &str, op: i32, shape: Shape, body: Body) -> Request {
    Request::new(name, op, Numbered::Write, shape, body)
}

fn read(name: &str, op: i32, shape: Shape, body: Body) -> Request {
    Request::new(name, op, Numbered::Read, shape, body)
}

/// Builds a create request with any of the create opcodes.
pub(crate) fn create_with(
    op: i32,
    path: &str,
    data: &[u8],
    acl: &[Entry<'_>],
    flags: i32,
) -> Request {
    let (name, shape) = match op {
        1 => ("create", Shape::Path),
        15 => ("create2", Shape::PathStat),
        19 => ("create container", Shape::PathStat),
        _ => ("create with TTL", Shape::PathStat),
    };
    let body = Body::of(path).bytes(data).acl(acl).int(flags);
    write(name, op, shape, body)
}

pub(crate) fn create(path: &str, flags: i32) -> Request {
    create_with(1, path, b"", OPEN, flags)
}

pub(crate) fn create_data(path: &str, data: &[u8]) -> Request {
    create_with(1, path, data, OPEN, 0)
}

pub(crate) fn create2(path: &str, data: &[u8], flags: i32) -> Request {
    create_with(15, path, data, OPEN, flags)
}

pub(crate) fn create_acl(path: &str, acl: &[Entry<'_>]) -> Request {
    create_with(1, path, b"", acl, 0)
}

pub(crate) fn create_container(path: &str, flags: i32) -> Request {
    create_with(19, path, b"", OPEN, flags)
}

pub(crate) fn create_ttl(path: &str, flags: i32, ttl: i64) -> Request {
    create_with(21, path, b"", OPEN, flags).followed_by(&ttl.to_be_bytes())
}

pub(crate) fn delete(path: &str, version: i32) -> Request {
    write("delete", 2, Shape::Nothing, Body::of(path).int(version))
}

pub(crate) fn exists(path: &str, watch: bool) -> Request {
    read("exists", 3, Shape::Stat, Body::of(path).bool(watch))
}

pub(crate) fn get_data(path: &str, watch: bool) -> Request {
    read("get", 4, Shape::DataStat, Body::of(path).bool(watch))
}

pub(crate) fn set_data(path: &str, data: &[u8], version: i32) -> Request {
    let body = Body::of(path).bytes(data).int(version);
    write("set", 5, Shape::Stat, body)
}

pub(crate) fn get_acl(path: &str) -> Request {
    read("get acl", 6, Shape::AclStat, Body::of(path))
}

pub(crate) fn set_acl(path: &str, acl: &[Entry<'_>], version: i32) -> Request {
    let body = Body::of(path).acl(acl).int(version);
    write("set acl", 7, Shape::Stat, body)
}

pub(crate) fn get_children(path: &str, watch: bool) -> Request {
    read("children", 8, Shape::Names, Body::of(path).bool(watch))
}

pub(crate) fn get_children2(path: &str, watch: bool) -> Request {
    let body = Body::of(path).bool(watch);
    read("children2", 12, Shape::NamesStat, body)
}

pub(crate) fn sync(path: &str) -> Request {
    read("sync", 9, Shape::Path, Body::of(path))
}

pub(crate) fn ping() -> Request {
    read("ping", 11, Shape::Nothing, Body::default())
}

pub(crate) fn check(path: &str, version: i32) -> Request {
    write("check", 13, Shape::Nothing, Body::of(path).int(version))
}

pub(crate) fn check_watches(path: &str, kind: i32) -> Request {
    let name = format!("check watches of kind {kind} on");
    read(&name, 17, Shape::Nothing, Body::of(path).int(kind))
}

pub(crate) fn remove_watches(path: &str, kind: i32) -> Request {
    let name = format!("remove watches of kind {kind} on");
    read(&name, 18, Shape::Nothing, Body::of(path).int(kind))
}

pub(crate) fn auth(scheme: &str, data: &[u8]) -> Request {
    let body = Body::default().int(0).text(scheme).bytes(data);
    Request::odd(100, body)
}

pub(crate) fn get_ephemerals(prefix: &str) -> Request {
    read("ephemerals", 103, Shape::Names, Body::of(prefix))
}

pub(crate) fn get_all_children_number(path: &str) -> Request {
    read("descendants", 104, Shape::Number, Body::of(path))
}

pub(crate) fn add_watch(path: &str, mode: i32) -> Request {
    read("add watch", 106, Shape::Number, Body::of(path).int(mode))
}

pub(crate) fn who_am_i() -> Request {
    read("who am I", 107, Shape::Users, Body::default())
}

pub(crate) fn close_session() -> Request {
    write("close", -11, Shape::Nothing, Body::default())
}

/// `lists`: data, exist, child and, with op 105, persistent and recursive.
pub(crate) fn set_watches(relative_zxid: i64, lists: &[&[&str]]) -> Request {
    let op = if lists.len() == 3 { 101 } else { 105 };
    let body = Body::default().long(relative_zxid);
    let body = lists.iter().fold(body, |body, list| body.texts(list));
    read(&format!("set watches {lists:?}"), op, Shape::Nothing, body)
}

/// Returns the transcript label and the body of a transaction.
fn transaction(name: &str, requests: &[Request]) -> (String, Body) {
    let names: Vec<&str> = requests.iter().map(|request| &*request.name).collect();
    let body = requests.iter().fold(Body::default(), |body, request| {
        let header = body.int(request.op).bool(false).int(-1);
        header.raw(&request.body.bytes)
    });
    let name = format!("{name} ({})", names.join(", "));
    (name, body.int(-1).bool(true).int(-1))
}

pub(crate) fn multi(requests: &[Request]) -> Request {
    let (name, body) = transaction("multi", requests);
    write(&name, 14, Shape::Results, body)
}

/// Builds a multi that is rejected as a whole before it becomes a write.
pub(crate) fn bad_multi(requests: &[Request]) -> Request {
    let numbered = Numbered::Other;
    Request {
        numbered,
        ..multi(requests)
    }
}

pub(crate) fn multi_read(requests: &[Request]) -> Request {
    let (name, body) = transaction("multi read", requests);
    read(&name, 22, Shape::Results, body)
}
