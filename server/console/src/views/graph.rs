//! Who waits for whom: sessions on the left, locks on the right, and arrows from who waits to who holds.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use quorate_server::locks::{Contender, Kind, Lock};

use crate::page::{count, foreign, link, who};
use crate::text::escaped;

const LOCKS_DRAWN: usize = 10;
/// Of the holders of one lock, and of those who wait for it, unless they are in a cycle.
const SEATS_DRAWN: usize = 3;
const CYCLE_SEATS_DRAWN: usize = 20;
const LABEL_CHARS: usize = 26;
/// Of a box, and where those of locks begin.
const WIDTH: usize = 230;
const RIGHT: usize = 450;
const ROW: usize = 44;

/// A session or a lease.
type Client = (bool, i64);

fn client(lock: &Lock, seat: &Contender) -> Client {
    (lock.is_etcd(), seat.session)
}

/// The seats that are in a cycle, by their lock and client. Who waits for itself has several threads, and is in none.
fn cycles(locks: &[&Lock]) -> BTreeSet<(usize, Client)> {
    let holders = |lock: usize| {
        locks[lock]
            .holders
            .iter()
            .map(move |seat| client(locks[lock], seat))
    };
    let holding: BTreeSet<Client> = (0..locks.len()).flat_map(holders).collect();
    let mut waits: BTreeMap<Client, BTreeSet<usize>> = BTreeMap::new();
    for (number, lock) in locks.iter().enumerate() {
        for waiter in lock.waiting.iter().map(|seat| client(lock, seat)) {
            if holding.contains(&waiter) && !holders(number).any(|holder| holder == waiter) {
                waits.entry(waiter).or_default().insert(number);
            }
        }
    }
    let awaited = |client: Client| waits.get(&client).into_iter().flatten().copied();
    // From each lock, all that its holders wait for, by way of others too.
    let reached = |first: usize| {
        let (mut reached, mut next) = (BTreeSet::from([first]), vec![first]);
        while let Some(lock) = next.pop() {
            next.extend(
                holders(lock)
                    .flat_map(awaited)
                    .filter(|lock| reached.insert(*lock)),
            );
        }
        reached
    };
    let reached: Vec<_> = (0..locks.len()).map(reached).collect();
    let mut found = BTreeSet::new();
    for held in 0..locks.len() {
        for holder in holders(held) {
            for wanted in awaited(holder).filter(|wanted| reached[*wanted].contains(&held)) {
                found.extend([(held, holder), (wanted, holder)]);
            }
        }
    }
    found
}

struct Arrow {
    client: usize,
    lock: usize,
    holds: bool,
    is_in_cycle: bool,
}

pub(crate) fn of(locks: &[Lock]) -> Html {
    let locks: Vec<_> = locks
        .iter()
        // A standby of an election is not blocked.
        .filter(|lock| !lock.waiting.is_empty() && lock.kind != Kind::Election)
        .collect();
    if locks.is_empty() {
        return html! { p.none { "No client is waiting for a lock." } };
    }
    let cycles = cycles(&locks);
    let mut drawn: Vec<usize> = (0..locks.len()).collect();
    drawn.sort_by_key(|lock| !cycles.iter().any(|(it, _)| it == lock));
    drawn.truncate(LOCKS_DRAWN);
    let (mut clients, mut arrows, mut sentences) = (Vec::new(), Vec::new(), Vec::new());
    for (row, number) in drawn.iter().enumerate() {
        let lock = locks[*number];
        for (seats, holds) in [(&lock.holders, true), (&lock.waiting, false)] {
            let seats = seats.iter().enumerate().map(|(place, seat)| {
                (place, seat, cycles.contains(&(*number, client(lock, seat))))
            });
            for (_, seat, is_in_cycle) in seats
                .filter(|(place, _, is)| *is || *place < SEATS_DRAWN)
                .take(CYCLE_SEATS_DRAWN)
            {
                let known = clients.iter().position(|(it, _)| *it == client(lock, seat));
                let client = known.unwrap_or_else(|| {
                    clients.push((client(lock, seat), who(seat)));
                    clients.len() - 1
                });
                arrows.push(Arrow {
                    client,
                    lock: row,
                    holds,
                    is_in_cycle,
                });
                if is_in_cycle
                    && !holds
                    && let Some(holder) = lock.holders.first()
                {
                    sentences.push(html! { (foreign(&who(seat))) " waits for " (foreign(&lock.path)) ", which " (foreign(&who(holder))) " holds" });
                }
            }
        }
    }
    let height = ROW * clients.len().max(drawn.len());
    let middle = |row: usize, rows: usize| (2 * row + 1) * height / (2 * rows);
    let label = |text: &str| match text.char_indices().rev().nth(LABEL_CHARS - 1) {
        Some((at @ 1.., _)) => format!("…{}", escaped(&text[at..])),
        _ => escaped(text).into_owned(),
    };
    html! {
        @if !cycles.is_empty() {
            div.trouble {
                b { "Cycle detected: these clients are waiting for each other." } " This is a deadlock unless another thread in one of them \
                    releases a lock, or the locks are elections of kazoo or of Curator's LeaderSelector."
                ul { @for sentence in sentences { li { (sentence) } } }
            }
        }
        div.wide tabindex="0" {
            svg.graph viewBox={ "0 0 " (RIGHT + WIDTH + 2) " " (height) } role="group" aria-label="Clients, and the locks that they hold and wait for" {
                marker #tip viewBox="0 0 10 10" refX="9" refY="5" markerWidth="9" markerHeight="9" markerUnits="userSpaceOnUse" orient="auto" { path d="M0 0L10 5L0 10z" {} }
                @for arrow in &arrows {
                    @let shift = if arrow.holds { 0 } else { 12 };
                    @let ends = [(WIDTH + 1, middle(arrow.client, clients.len())), (RIGHT, middle(arrow.lock, drawn.len()))].map(|(x, y)| format!("{x} {}", y + shift - 6));
                    path.arrow.waits[!arrow.holds].cycle[arrow.is_in_cycle] marker-end="url(#tip)"
                        d={ "M" (ends[usize::from(arrow.holds)]) "L" (ends[usize::from(!arrow.holds)]) } {}
                }
                @for (row, (_, name)) in clients.iter().enumerate() {
                    @let y = middle(row, clients.len());
                    rect x="1" y=(y - 16) width=(WIDTH) height="32" rx="16" {}
                    text x="15" y=(y + 5) { (label(name)) }
                }
                @for (row, lock) in drawn.iter().map(|it| locks[*it]).enumerate() {
                    @let y = middle(row, drawn.len());
                    a href=(link("lock", &[("path", &lock.path)])) {
                        rect.lock x=(RIGHT) y=(y - 16) width=(WIDTH) height="32" rx="3" {}
                        text x=(RIGHT + 10) y=(y + 5) { (label(&lock.path)) }
                    }
                }
            }
        }
        p.none {
            "Dashed: a client waits for a lock. Solid: a client holds a lock. Thick: a cycle. The graph shows the \
             first " (SEATS_DRAWN) " clients in each queue."
            @if locks.len() > drawn.len() { " It shows " (drawn.len()) " of " (count(locks.len())) " locks, cycles first." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each lock is its holder, then those who wait.
    fn in_cycles(lines: &[&[i64]]) -> Vec<(usize, i64)> {
        let contender = |(number, session): (usize, &i64)| {
            let stat = quorate_client::Stat {
                ephemeral_owner: *session,
                ..Default::default()
            };
            Contender::of_unknown_znode(&format!("/a/{number:010}"), (b"", &stat))
        };
        let lock =
            |line: &&[i64]| Lock::new("/a", None, line.iter().enumerate().map(contender).collect());
        let locks: Vec<_> = lines.iter().map(lock).collect();
        cycles(&locks.iter().collect::<Vec<_>>())
            .into_iter()
            .map(|(lock, (_, session))| (lock, session))
            .collect()
    }

    #[test]
    fn only_those_who_wait_for_each_other_are_in_a_cycle() {
        assert_eq!(in_cycles(&[&[1, 2], &[2, 3], &[3, 3]]), []);
        let ring = in_cycles(&[&[1, 9, 2], &[2, 3], &[3, 1], &[9, 8]]);
        assert_eq!(ring, [(0, 1), (0, 2), (1, 2), (1, 3), (2, 1), (2, 3)]);
    }
}
