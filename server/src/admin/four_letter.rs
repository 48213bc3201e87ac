//! The four-letter words: a client port's answers to administrators' scripts.
//!
//! Shapes and names are ZooKeeper's, because monitors parse them. Each answer is text; the
//! connection then closes. A word that the whitelist does not name is answered with a line that
//! exporters look for.
//!
//! A process that runs answers all of them, from the moment its port is open. While it serves no
//! clients, words that ask for what only a serving server has get ZooKeeper's sentence: scripts
//! compare it as a whole, so nothing stands beside it, but for a second line where people look.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use super::listings::Listed;
use super::visitor::Visitor;
use super::{keeper, listings, monitor, peers, status};
use crate::config::FourLetterWords;
use crate::serving::node::Node;

/// A command.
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

    /// `None` for bytes that are no command, and so may be the length of a frame.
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

/// ZooKeeper's, for a server that runs and serves nobody. Readiness probes wait for as long as this is
/// all that `mntr` says.
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// Why a server that has not started serves nobody.
const STARTING: &str = "the server is starting: it is loading its data or waiting for its peers";

/// The answer to `word`; `None` while more of the command (`stmk`'s mask, the number) is to come.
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

/// As [`respond`], with what only the leader knows.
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

/// As [`respond`], from a server that is yet to find out how it starts.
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

/// What is said instead if `word` is not allowed. Three always are: `zkServer.sh status` asks `srvr`, clients that
/// read without a majority look for a better server by `isro`, and `quorate health` has to know of all servers by `peer`.
fn refusal(words: &FourLetterWords, word: Word) -> Option<String> {
    let (name, needs) = word.row();
    let is_allowed = needs == Needs::Nothing || words.allows(name);
    (!is_allowed).then(|| format!("{name} is not executed because it is not in the whitelist.\n"))
}

/// What a server that serves nobody says instead; `None` for words that need no service.
fn excuse(word: Word, why: &str) -> Option<String> {
    match word {
        Word::Ruok | Word::Envi | Word::Gtmk | Word::Stmk => None,
        Word::Isro => Some("null".to_owned()),
        // People read these two; programs look for a line in them that is not there.
        Word::Srvr | Word::Stat => Some(format!("{NOT_SERVING}{why}\n")),
        _ => Some(NOT_SERVING.to_owned()),
    }
}

/// The words that any process answers alike.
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
    fn a_word_is_known_by_its_four_letters_and_in_no_other_case() {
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
    fn the_length_of_a_frame_within_the_usual_limit_is_no_word() {
        for length in [0, 44, 45, 0xf_ffff_u32, 0x0fff_ffff] {
            assert_eq!(Word::parse(&length.to_be_bytes()), None);
        }
    }
    /// Some of the others look at every watch, and some change what monitors see.
    #[test]
    fn only_srvr_and_isro_are_answered_unless_more_is_asked_for() {
        let words = Config::load(None, &[]).unwrap().0.four_letter_words;
        let answered = Word::ALL
            .into_iter()
            .filter(|(word, ..)| refusal(&words, *word).is_none());
        let answered: Vec<&str> = answered.map(|(_, name, _)| name).collect();
        assert_eq!(answered, ["srvr", "isro", "peer"]);
    }
}
