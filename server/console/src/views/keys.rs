//! The keys of the etcd API, by prefix.

use maud::{Html, html};
use quorate_state::kv::{Keys, Pair};

use crate::data;
use crate::page::{LINK_BYTES_MAX, Shown, bytes, count, foreign, link, maybe, said, table};
use crate::visit::Visit;

const KEYS_SHOWN: usize = 100;

pub(crate) fn head(visit: &Visit) -> Html {
    html! {
        h1 { "etcd keys" }
        form.bar action="keys" { label { "Prefix" input name="prefix" value=(visit.text("prefix")); } button { "List" } }
    }
}

/// Links carry keys in hexadecimal, because a key may be any bytes.
fn key_in(visit: &Visit, name: &str) -> Result<Vec<u8>, crate::failure::Failure> {
    data::typed(visit.text(name), true)
}

/// Encodes no more of a key than it takes for [`link`] to find it too long.
fn key_for_link(pair: &Pair) -> String {
    data::hex(&pair.key[..pair.key.len().min(LINK_BYTES_MAX / 2)])
}

fn read(visit: &Visit, keys: &Keys, count: usize) -> Result<Vec<Pair>, crate::failure::Failure> {
    let server = visit.may_read()?;
    server.replica.inspect(|state| {
        let store = visit.store(&server, state)?;
        Ok(store.pairs(keys).take(count).collect())
    })
}

pub(crate) async fn all(visit: &Visit) -> Shown {
    let prefix = visit.text("prefix");
    let mut keys = Keys::with_prefix(prefix.to_owned().into());
    keys.key = keys.key.max(key_in(visit, "from")?.into());
    let mut pairs = read(visit, &keys, KEYS_SHOWN + 1)?;
    let next = pairs.split_off(pairs.len().min(KEYS_SHOWN)).pop();
    let rows = pairs.iter().map(|pair| {
        [
            html! { a.path href=(link("key", &[("hex", &key_for_link(pair))])) { (name(pair)) } },
            said(bytes(pair.value.len() as u64)),
            said(count(pair.version)),
            said(pair.mod_revision),
            lease(pair),
        ]
    });
    Ok(html! {
        (table(["Key", "Size", "Version", "Revision", "Lease"], rows, "No keys have this prefix."))
        @if let Some(next) = next {
            p { a.button href=(link("keys", &[("prefix", prefix), ("from", &key_for_link(&next))])) { "Next " (KEYS_SHOWN) } }
        }
    })
}

pub(crate) async fn one(visit: &Visit) -> Shown {
    let pair = read(visit, &Keys::one(key_in(visit, "hex")?.into()), 1)?.pop();
    let pair = pair.ok_or_else(|| failure!(NotFound: "This key does not exist"))?;
    let here = ("key", ("hex", visit.text("hex")));
    Ok(html! {
        h1.path { (name(&pair)) }
        dl.facts {
            dt { "Created" } dd { "at revision " (pair.create_revision) }
            dt { "Modified" } dd { "at revision " (pair.mod_revision) }
            dt { "Version" } dd { (pair.version) }
            dt { "Lease" } dd { (lease(&pair)) }
        }
        h2 { "Value (" (bytes(pair.value.len() as u64)) ")" }
        @if pair.value.is_empty() { p.none { "None." } } @else { (data::shown(here, &pair.value, visit.text("as"))) }
    })
}

fn name(pair: &Pair) -> Html {
    foreign(&String::from_utf8_lossy(&pair.key))
}

fn lease(pair: &Pair) -> Html {
    maybe((pair.lease != 0).then(|| format!("{:x}", pair.lease)))
}
