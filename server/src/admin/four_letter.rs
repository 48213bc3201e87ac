//! Four-letter words: administrative commands on the client port.
//!
//! Formats and names match ZooKeeper's, because monitoring tools parse them. Each response is text,
//! after which the connection closes. A word that is not whitelisted gets the rejection line that
//! exporters look for.
//!
//! The process responds to every word as soon as its port is open. While it is not serving clients,
//! words that need a serving server get ZooKeeper's "not currently serving" message. Scripts
//! compare the whole response, so only `srvr` and `stat`, which operators read, add a second line
//! with the reason.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use super::listings::Listed;
use super::visitor::Visitor;
use super::{keeper, listings, monitor, peers, status};
use crate::config::FourLetterWords;
use crate::serving::node::Node;

/// A four-letter command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    Ruok,
    Srvr,
    Stat,
    Mntr,
    Conf,
    Cons,
    Dump,
    Wchs,
    Wchc,
    Wchp,
    Envi,
    Isro,
    Peer,
    Srst,
    Crst,
    Dirs,
    Hash,
    Gtmk,
    Stmk,
    Apiv,
    Ftfl,
    Lgif,
}

impl Word {
    /// The table of words, which `tests/end-to-end/entry_points/README.md` repeats. A word without a row is not recognized.
    const ALL: [(Self, &'static str, Needs); 22] = [
        (Self::Ruok, "ruok", Needs::Whitelist),
        (Self::Srvr, "srvr", Needs::Nothing),
        (Self::Stat, "stat", Needs::Whitelist),
        (Self::Mntr, "mntr", Needs::Whitelist),
        (Self::Conf, "conf", Needs::Whitelist),
        (Self::Cons, "cons", Needs::Whitelist),
        (Self::Dump, "dump", Needs::Whitelist),
        (Self::Wchs, "wchs", Needs::Whitelist),
        (Self::Wchc, "wchc", Needs::Whitelist),
        (Self::Wchp, "wchp", Needs::Whitelist),
        (Self::Envi, "envi", Needs::Whitelist),
        (Self::Isro, "isro", Needs::Nothing),
        (Self::Peer, "peer", Needs::Nothing),
        (Self::Srst, "srst", Needs::Whitelist),
        (Self::Crst, "crst", Needs::Whitelist),
        (Self::Dirs, "dirs", Needs::Whitelist),
        (Self::Hash, "hash", Needs::Whitelist),
        (Self::Gtmk, "gtmk", Needs::Whitelist),
        (Self::Stmk, "stmk", Needs::Whitelist),
        (Self::Apiv, "apiv", Needs::Whitelist),
        (Self::Ftfl, "ftfl", Needs::Whitelist),
        (Self::Lgif, "lgif", Needs::Whitelist),
    ];

    /// Returns `None` if the bytes are not a command, in which case they may be a frame length.
    pub fn parse(bytes: &[u8; 4]) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find_map(|(word, name, _)| (name.as_bytes() == bytes).then_some(word))
    }

    fn row(self) -> (&'static str, Needs) {
        Self::ALL
            .into_iter()
            .find_map(|(word, name, needs)| (word == self).then_some((name, needs)))
            .unwrap_or(("", Needs::Whitelist))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    Nothing,
    /// `4lw.commands.whitelist` must name the word.
    Whitelist,
}

/// ZooKeeper's response from a server that is running but not serving clients. Readiness probes
/// keep waiting while `mntr` returns exactly this text.
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// The reason reported during startup for not serving clients.
const STARTING: &str = "the server is starting: it is loading its data or waiting for its peers";

/// Returns the response to `word`, or `None` if its argument `number` (the mask of `stmk`) has not
/// arrived yet.
pub fn respond(
    server: &Node,
    visitor: &Visitor,
    word: Word,
    number: Option<i64>,
) -> Option<String> {
    if let Some(refusal) = refusal(&server.config.four_letter_words, word) {
        return Some(refusal);
    }
    if let Some(why) = server.not_serving()
        && let Some(excuse) = excuse(word, &why)
    {
        return Some(excuse);
    }
    let listed = match word {
        Word::Cons | Word::Stat => Some(Listed::Connections),
        Word::Dump => Some(Listed::Ephemerals),
        Word::Wchc | Word::Wchp => Some(Listed::Watches),
        _ => None,
    };
    if let Some(Err(error)) = listed.map(|it| it.claim_memory(server)) {
        return Some(format!("{} is not executed: {error}\n", word.row().0));
    }
    Some(match word {
        Word::Ruok | Word::Envi | Word::Gtmk | Word::Stmk => {
            return of_the_process(&server.trace_mask, word, number);
        }
        Word::Isro if server.is_read_only() => "ro".to_owned(),
        Word::Isro => "rw".to_owned(),
        Word::Peer => peers::peer(server, None),
        Word::Srvr => status::srvr(server),
        Word::Stat => status::stat(server),
        Word::Mntr => monitor::mntr(server, visitor),
        Word::Conf => status::conf(server),
        Word::Cons => status::cons(server),
        Word::Dump => listings::dump(server, visitor),
        Word::Wchs => listings::wchs(server),
        Word::Wchc => listings::wchc(server, visitor),
        Word::Wchp => listings::wchp(server, visitor),
        Word::Srst => {
            server.metrics.reset();
            "Server stats reset.\n".to_owned()
        }
        Word::Crst => {
            for outbox in server.replica.connections().values() {
                outbox.lock().reset_stats();
            }
            "Connection stats reset.\n".to_owned()
        }
        Word::Dirs => status::dirs(server),
        Word::Apiv => "2".to_owned(),
        Word::Ftfl => keeper::ftfl(server),
        Word::Lgif => keeper::lgif(server),
        Word::Hash => server
            .replica
            .inspect(|state| format!("{:x}: {}\n", state.last_zxid().0, state.digest())),
    })
}

/// Like [`respond`], but `peer` also includes the member states that only the leader knows.
pub(crate) async fn answer_by_leader(
    server: &Node,
    visitor: &Visitor,
    word: Word,
    number: Option<i64>,
) -> Option<String> {
    match word {
        Word::Peer if server.not_serving().is_none() => {
            let states = crate::health::members::collect(&server.health).await;
            Some(peers::peer(server, states))
        }
        _ => respond(server, visitor, word, number),
    }
}

/// Like [`respond`], for a server that has not finished starting.
pub(crate) fn answer_early(
    words: &FourLetterWords,
    trace_mask: &AtomicI64,
    word: Word,
    number: Option<i64>,
) -> Option<String> {
    refusal(words, word)
        .or_else(|| excuse(word, STARTING))
        .or_else(|| of_the_process(trace_mask, word, number))
}

/// Returns the rejection message if `word` is not whitelisted.
///
/// Three words are always allowed: `zkServer.sh status` sends `srvr`, read-only clients use `isro`
/// to find a read-write server, and `quorate health` discovers all servers with `peer`.
fn refusal(words: &FourLetterWords, word: Word) -> Option<String> {
    let (name, needs) = word.row();
    let is_allowed = needs == Needs::Nothing || words.allows(name);
    (!is_allowed).then(|| format!("{name} is not executed because it is not in the whitelist.\n"))
}

/// Returns the response of a server that is not serving clients, or `None` if `word` works
/// regardless.
fn excuse(word: Word, why: &str) -> Option<String> {
    match word {
        Word::Ruok | Word::Envi | Word::Gtmk | Word::Stmk => None,
        Word::Isro => Some("null".to_owned()),
        // Operators read these two, so add the reason. Programs only search them for a line that is
        // absent here.
        Word::Srvr | Word::Stat => Some(format!("{NOT_SERVING}{why}\n")),
        _ => Some(NOT_SERVING.to_owned()),
    }
}

/// Responds to the words that do not need a running server.
fn of_the_process(trace_mask: &AtomicI64, word: Word, number: Option<i64>) -> Option<String> {
    match word {
        Word::Ruok => Some("imok".to_owned()),
        Word::Envi => Some(status::envi()),
        Word::Gtmk => Some(trace_mask.load(Relaxed).to_string()),
        Word::Stmk => {
            let mask = number?;
            trace_mask.store(mask, Relaxed);
            Some(mask.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Word, refusal};
    use crate::config::Config;

    #[test]
    fn parse_recognizes_every_word_in_lowercase_only() {
        for (word, name, _) in Word::ALL {
            let bytes: [u8; 4] = name.as_bytes().try_into().expect("four letters");
            assert_eq!(Word::parse(&bytes), Some(word));
            assert_eq!(word.row().0, name);
            assert_eq!(
                Word::parse(&bytes.map(|byte| byte.to_ascii_uppercase())),
                None
            );
        }
    }

    #[test]
    fn the_manual_has_the_table_of_words() {
        let rows = Word::ALL.map(|(_, name, needs)| format!("| `{name}` | {needs:?} |"));
        crate::admin::manual::assert_has_table(rows);
    }

    #[test]
    fn parse_does_not_mistake_frame_lengths_for_words() {
        for length in [0, 44, 45, 0xf_ffff_u32, 0x0fff_ffff] {
            assert_eq!(Word::parse(&length.to_be_bytes()), None);
        }
    }
    /// Some of the other words scan every watch, and some reset the statistics that monitors read.
    #[test]
    fn only_srvr_isro_and_peer_are_allowed_by_default() {
        let words = Config::load(None, &[]).unwrap().0.four_letter_words;
        let answered = Word::ALL
            .into_iter()
            .filter(|(word, ..)| refusal(&words, *word).is_none());
        let answered: Vec<&str> = answered.map(|(_, name, _)| name).collect();
        assert_eq!(answered, ["srvr", "isro", "peer"]);
    }
}
