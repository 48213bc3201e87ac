//! The settings as the file, the environment and flags make them, in this order: the last of one key counts.
//!
//! Each value is checked by itself, as [`super::keys`] says. Checks that need several are in `check`. A key that
//! asks for unsupported protection is refused and not ignored: a server must not be more open than its configuration
//! says.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use super::Override;
use super::error::{ConfigError, ConfigWarning, Note, Place};
use super::keys;
use super::kind::{Kind, Value};
use super::member::{ClientAddress, Member};
use super::properties::{self, Entry};
use super::spelling::{self, KeyCorrection, is_membership, plain};
use super::value::{At, bare, parse_server_id};

/// One that was made.
pub(super) struct Setting {
    pub(super) key: String,
    pub(super) place: Place,
    pub(super) value: Value,
}

#[derive(Default)]
pub(super) struct RawSettings {
    pub(super) made: Vec<Setting>,
    pub(super) warnings: Vec<ConfigWarning>,
    pub(super) members: BTreeMap<u8, At<Member>>,
    /// The TLS client addresses in the lines of `members`.
    pub(super) secure_addresses: BTreeMap<u8, At<ClientAddress>>,
    /// The members come from flags or the environment, and those in the file do not count.
    pub(super) members_overridden: bool,
    has_file: bool,
    dynamic_file: Option<PathBuf>,
    /// The same, once it was read.
    pub(super) members_file: Option<PathBuf>,
    /// The keys that have no row of their own, without ZooKeeper's prefix.
    pub(super) unknown: Vec<(Place, String)>,
    /// Values and unknown keys, which may contain a missing setting by mistake.
    unread: Vec<(Place, String)>,
}

/// What was set, and else the default, if [`super::keys`] has it as in a file. Where `keys` are several with spaces
/// between them, they set the same.
impl RawSettings {
    pub(super) fn last(&self, keys: &str) -> Option<&Setting> {
        let is_one = |setting: &&Setting| keys.split(' ').any(|key| key == setting.key);
        self.made.iter().rfind(is_one)
    }

    /// Where a value comes from.
    pub(super) fn place(&self, key: &'static str) -> Place {
        let set = self.last(key).map(|setting| setting.place.clone());
        set.unwrap_or(Place::Default { key })
    }

    fn value(&self, keys: &str) -> Value {
        let set = self.last(keys).map(|setting| setting.value.clone());
        let is_present = |condition: &str| match condition {
            keys::ZOO_CFG => self.has_file,
            key => self.last(key).is_some(),
        };
        set.unwrap_or_else(|| keys::default(keys.split(' ').next().unwrap_or(keys), is_present))
    }

    /// `true`, or `yes`.
    pub(super) fn is(&self, key: &str) -> bool {
        matches!(self.value(key), Value::Is(true))
    }

    pub(super) fn number<T: TryFrom<i64>>(&self, keys: &str) -> T {
        self.value(keys).number().expect("a number that fits")
    }

    pub(super) fn set_number<T: TryFrom<i64>>(&self, key: &str) -> Option<T> {
        self.last(key)?.value.number()
    }

    /// Zero and less mean no bound, as in ZooKeeper.
    pub(super) fn bound(&self, keys: &str) -> Option<u64> {
        let number = u64::try_from(self.number::<i64>(keys)).ok();
        number.filter(|number| *number > 0)
    }

    /// As [`RawSettings::bound`], of what is counted in 32 bits.
    pub(super) fn limit(&self, keys: &str) -> Option<NonZeroU32> {
        let number = u32::try_from(self.bound(keys)?).ok();
        number.and_then(NonZeroU32::new)
    }

    pub(super) fn text(&self, key: &str) -> String {
        self.value(key).text().unwrap_or_default().to_owned()
    }

    pub(super) fn set_text(&self, key: &str) -> Option<&str> {
        self.last(key)?.value.text()
    }

    /// What the lines `NAME` and `NAME.*` say, without those that say nothing.
    pub(super) fn family(&self, name: &str) -> impl Iterator<Item = &str> {
        let lines = self.made.iter();
        let lines = lines.filter(move |setting| setting.key.split('.').next() == Some(name));
        let texts = lines.filter_map(|setting| setting.value.text());
        texts.filter(|text| !text.is_empty())
    }

    /// Empty is none.
    pub(super) fn path(&self, key: &str) -> Option<PathBuf> {
        let text = self.set_text(key).filter(|text| !text.is_empty());
        text.map(PathBuf::from)
    }
}

impl RawSettings {
    /// Reads a `zoo.cfg`, and the dynamic file if it names one.
    pub(super) fn read_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        self.has_file = true;
        let entries = self.read_entries(path)?;
        let has_dynamic_file = entries.iter().any(|e| plain(&e.key) == "dynamicConfigFile");
        for entry in &entries {
            if has_dynamic_file && is_membership(plain(&entry.key)) {
                return Err(entry.invalid("dynamicConfigFile is set: move this line to that file"));
            }
            self.set(entry)?;
        }
        self.read_dynamic_file()
    }

    /// Reads the file that a `dynamicConfigFile` names, unless that is done.
    pub(super) fn read_dynamic_file(&mut self) -> Result<(), ConfigError> {
        if let Some(dynamic) = self.dynamic_file.take() {
            self.read_members(&dynamic)?;
            self.members_file = Some(dynamic);
        }
        Ok(())
    }

    /// Reads a dynamic file.
    pub(super) fn read_members(&mut self, path: &Path) -> Result<(), ConfigError> {
        for entry in &self.read_entries(path)? {
            if !is_membership(&entry.key) && entry.key != "version" {
                return Err(entry.invalid(
                    "a dynamicConfigFile may contain only server.N, group.N, weight.N and version: move this \
                     line to the main file",
                ));
            }
            if entry.key != "version" {
                self.set(entry)?;
            }
        }
        Ok(())
    }

    /// Sets a flag or an environment variable.
    pub(super) fn set_override(&mut self, setting: &Override) -> Result<(), ConfigError> {
        self.set(&Entry {
            place: Place::Setting {
                name: setting.name.clone(),
            },
            line: 0,
            key: setting.key.to_owned(),
            value: setting.value.trim().to_owned(),
            lost_backslash: false,
        })
    }

    /// The line that mentions `key` without setting it, if there is one.
    pub(super) fn misread(&self, key: &str) -> Option<&Place> {
        let mut unread = self.unread.iter();
        let found = unread.find(|(_, text)| spelling::mentions(text, key));
        found.map(|(place, _)| place)
    }

    /// Reads a file's entries, with corrected keys and without duplicates.
    fn read_entries(&mut self, path: &Path) -> Result<Vec<Entry>, ConfigError> {
        let entries = self.with_keys_as_meant(properties::read(path)?);
        self.unread.extend(entries.iter().map(|entry| {
            let text = match spelling::is_known(&entry.key) {
                true => entry.value.clone(),
                false => format!("{}={}", entry.key, entry.value),
            };
            (entry.place.clone(), text)
        }));
        Ok(self.without_duplicates(entries))
    }

    /// Corrects misspelt keys, unless the correct key is set as well.
    fn with_keys_as_meant(&mut self, entries: Vec<Entry>) -> Vec<Entry> {
        let written: HashSet<String> = entries
            .iter()
            .map(|entry| plain(&entry.key).to_owned())
            .collect();
        let mut kept = Vec::with_capacity(entries.len());
        for mut entry in entries {
            if let Some(KeyCorrection::Certain(key)) = spelling::meant(&entry.key) {
                if written.contains(&key) {
                    self.warn(
                        &entry.place,
                        Note::Disagreement(format!("ignored because {key} is also set")),
                    );
                    continue;
                }
                let note = format!("interpreted as {key}; ZooKeeper would ignore this spelling");
                self.warn(&entry.place, Note::Advice(note));
                // A spreadsheet may have put quotes around the whole line.
                if entry.key.starts_with('"') && !entry.key.ends_with('"') {
                    entry.value = entry.value.trim_end_matches('"').to_owned();
                }
                entry.key = key;
            }
            kept.push(entry);
        }
        kept
    }

    /// Drops entries that a later line sets again, with a warning. The last one counts in ZooKeeper
    /// as well.
    fn without_duplicates(&mut self, entries: Vec<Entry>) -> Vec<Entry> {
        let last: HashMap<String, usize> = entries
            .iter()
            .map(|entry| (plain(&entry.key).to_owned(), entry.line))
            .collect();
        let mut kept = Vec::with_capacity(last.len());
        for entry in entries {
            match last.get(plain(&entry.key)) {
                Some(&later_line) if later_line != entry.line => {
                    self.warn(&entry.place, Note::Duplicate { later_line });
                }
                _ => kept.push(entry),
            }
        }
        kept
    }

    pub(super) fn warn(&mut self, place: &Place, note: Note) {
        let place = place.clone();
        self.warnings.push(ConfigWarning { place, note });
    }

    /// Sets one entry, with or without quotes and comments around its value.
    fn set(&mut self, entry: &Entry) -> Result<(), ConfigError> {
        let key = plain(&entry.key);
        if keys::is_unknown(key) {
            self.unknown.push((entry.place.clone(), key.to_owned()));
        }
        let Some(row) = keys::find(key) else {
            let entry = entry.bare();
            entry.check_encoding()?;
            return self.refuse_or_warn(&entry, key);
        };
        let has_more = matches!(entry.place, Place::Line { .. })
            && bare(&entry.value) != entry.value.trim_end_matches([',', ' ']);
        // ZooKeeper accepts such a value, which then grants nothing.
        let grants_nothing = has_more && row.grants && !matches!(row.kind, Kind::Switch);
        if grants_nothing {
            let note = "this file format treats quotes and trailing comments as part of the value, so this line does \
                 not have the intended effect: remove them";
            self.warn(&entry.place, Note::Advice(note.to_owned()));
        } else if has_more && key == "4lw.commands.whitelist" {
            let note = "quotes and trailing comment ignored; ZooKeeper would treat them as part of the command names";
            self.warn(&entry.place, Note::Advice(note.to_owned()));
        }
        let entry = match grants_nothing || row.counts_as_written() {
            true => entry.clone(),
            false => entry.bare(),
        };
        entry.check_encoding()?;
        let (value, note) = row.check(&entry)?;
        if let Some(note) = note {
            self.warn(&entry.place, note);
        }
        match (&value, key) {
            (Value::Text(line), "quorate.server") => self.override_member(&entry, line)?,
            (Value::Text(line), _) if matches!(row.kind, Kind::Member) => {
                self.add_member(&entry, &key["server.".len()..], line)?;
            }
            (Value::Text(path), "dynamicConfigFile") => self.dynamic_file = Some(path.into()),
            _ => {}
        }
        self.made.push(Setting {
            key: key.to_owned(),
            place: entry.place,
            value,
        });
        Ok(())
    }

    /// Sets a server line from outside the file: `1=host:2888:3888`, with or without `server.`
    /// before it. The first one replaces all members in the file.
    fn override_member(&mut self, entry: &Entry, text: &str) -> Result<(), ConfigError> {
        let (key, line) = text
            .split_once('=')
            .ok_or_else(|| entry.invalid("expected 1=host:2888:3888;2181"))?;
        if !std::mem::replace(&mut self.members_overridden, true) {
            self.members_file = None;
            self.members.clear();
            self.secure_addresses.clear();
        }
        let key = key.trim();
        self.add_member(
            entry,
            key.strip_prefix("server.").unwrap_or(key),
            line.trim(),
        )
    }

    fn add_member(&mut self, entry: &Entry, id: &str, line: &str) -> Result<(), ConfigError> {
        let id = parse_server_id(entry, id)?;
        let (member, secure) =
            Member::parse_configured(id, line).map_err(|reason| entry.invalid(reason))?;
        if let Some(value) = secure {
            let place = entry.place.clone();
            self.secure_addresses.insert(id, At { value, place });
        }
        let member = At {
            value: member,
            place: entry.place.clone(),
        };
        match self.members.insert(id, member) {
            None => Ok(()),
            Some(earlier) => Err(entry.invalid(format!(
                "server {id} is already defined at {}: remove one of them",
                earlier.place
            ))),
        }
    }

    /// Handles keys that nobody knows: refused if ignoring them would be unsafe.
    fn refuse_or_warn(&mut self, entry: &Entry, key: &str) -> Result<(), ConfigError> {
        // Without that line the server would have fewer members, or none but itself.
        if let Some(id) = spelling::misspelt_server(key)
            && Member::parse_configured(id, &entry.value).is_ok()
        {
            return Err(entry.invalid(format!(
                "unknown key, but its value is a server address: did you mean server.{id}?"
            )));
        }
        let note = match spelling::meant(key) {
            Some(KeyCorrection::Likely(meant)) => Note::MisspeltKey { meant },
            _ => Note::UnknownKey,
        };
        self.warn(&entry.place, note);
        Ok(())
    }
}
