//! Maps principals to user names, as ZooKeeper's `KerberosName` and `SaslServerCallbackHandler` do.
//!
//! The first `auth_to_local` rule that matches gives a short name. The principal's host and realm are then appended again,
//! unless they are to be removed. ZooKeeper admits a principal that no rule matches under its full name; here it has none.

use regex::Regex;

use crate::principal::Principal;

/// An `auth_to_local` rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the rule {rule:?} is invalid: {reason}")]
pub struct RuleError {
    rule: String,
    reason: &'static str,
}

/// The rules that map principals to user names.
#[derive(Clone, Debug)]
pub struct NameRules {
    source: String,
    rules: Vec<Rule>,
    default_realm: String,
    removes_host: bool,
    removes_realm: bool,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Gives the first component of a principal in the default realm.
    Default,
    Custom {
        components: usize,
        /// Each part is text, followed by the realm (0) or a component.
        format: Vec<(String, Option<usize>)>,
        filter: Option<Regex>,
        substitution: Option<Substitution>,
    },
}

#[derive(Clone, Debug)]
struct Substitution {
    pattern: Regex,
    replacement: String,
    is_global: bool,
}

impl PartialEq for NameRules {
    fn eq(&self, other: &Self) -> bool {
        (&self.source, &self.default_realm) == (&other.source, &other.default_realm)
            && (self.removes_host, self.removes_realm) == (other.removes_host, other.removes_realm)
    }
}

impl Eq for NameRules {}

impl NameRules {
    /// Parses a list of rules: `DEFAULT`, or `RULE:[N:FORMAT](REGEX)s/FROM/TO/g`, whose last two parts are optional.
    ///
    /// # Errors
    ///
    /// [`RuleError`]: the first invalid rule.
    pub fn parse(rules: &str, default_realm: &str) -> Result<Self, RuleError> {
        let (mut parsed, mut rest) = (Vec::new(), rules.trim());
        while !rest.is_empty() || parsed.is_empty() {
            let rule = rest.split_whitespace().next().unwrap_or_default();
            parsed.push(Rule::parse(&mut rest).map_err(|reason| RuleError {
                rule: rule.to_owned(),
                reason,
            })?);
            rest = rest.trim_start();
        }
        Ok(Self {
            source: rules.to_owned(),
            rules: parsed,
            default_realm: default_realm.to_owned(),
            removes_host: false,
            removes_realm: false,
        })
    }

    /// Sets whether user names omit the `/host` of a principal.
    #[must_use]
    pub fn remove_host(mut self, removes: bool) -> Self {
        self.removes_host = removes;
        self
    }

    /// Sets whether user names omit the `@REALM` of a principal.
    #[must_use]
    pub fn remove_realm(mut self, removes: bool) -> Self {
        self.removes_realm = removes;
        self
    }

    /// Returns the user name of a principal, or `None` if no rule gives it a valid one.
    pub fn user_of(&self, principal: &Principal) -> Option<String> {
        let components = principal.components().iter().map(String::as_str);
        let parts: Vec<&str> = [principal.realm()].into_iter().chain(components).collect();
        // A separator within a part would let one principal pose as another.
        let is_simple = |part: &str| !part.is_empty() && !part.contains(['/', '@']);
        if parts.len() > 3 || !parts.iter().all(|part| is_simple(part)) {
            return None;
        }
        let mut rules = self.rules.iter();
        let user = rules.find_map(|rule| rule.apply(&parts, &self.default_realm));
        let mut user = user.filter(|user| is_simple(user))?;
        if let Some(host) = parts.get(2).filter(|_| !self.removes_host) {
            user = format!("{user}/{host}");
        }
        if !self.removes_realm {
            user = format!("{user}@{}", principal.realm());
        }
        Some(user)
    }

    /// Returns false if no principal can have this user name. Custom rules are assumed to give any short name.
    pub fn could_give(&self, user: &str) -> bool {
        let (name, realm) = match user.split_once('@') {
            Some((name, realm)) => (name, Some(realm)),
            None => (user, None),
        };
        let is_custom = self.rules.iter().any(|rule| !matches!(rule, Rule::Default));
        realm.is_none() == self.removes_realm
            && name.matches('/').count() <= usize::from(!self.removes_host)
            && realm.is_none_or(|realm| is_custom || realm == self.default_realm)
    }
}

impl Rule {
    /// Parses the rule at the start of `rest`, and advances past it.
    fn parse(rest: &mut &str) -> Result<Self, &'static str> {
        const SYNTAX: &str = "write DEFAULT or RULE:[N:FORMAT](REGEX)s/FROM/TO/";
        fn skip(rest: &mut &str, prefix: &str) -> bool {
            rest.strip_prefix(prefix).map(|it| *rest = it).is_some()
        }
        fn until<'a>(rest: &mut &'a str, end: char) -> Result<&'a str, &'static str> {
            let (part, after) = rest.split_once(end).ok_or(SYNTAX)?;
            *rest = after;
            Ok(part)
        }
        if skip(rest, "DEFAULT") {
            return Ok(Self::Default);
        }
        if !skip(rest, "RULE:[") {
            return Err(SYNTAX);
        }
        let components = until(rest, ':')?.parse().map_err(|_| SYNTAX)?;
        let format = parse_format(until(rest, ']')?, components);
        let format =
            format.ok_or("each $ in its format must be followed by a number from 0 to N")?;
        let filter = match skip(rest, "(") {
            true => Some(regex(&format!("^(?:{})$", unquoted(until(rest, ')')?)))?),
            false => None,
        };
        let substitution = match skip(rest, "s/") {
            true => Some(Substitution {
                pattern: regex(&unquoted(until(rest, '/')?))?,
                replacement: replacement(until(rest, '/')?),
                is_global: skip(rest, "g"),
            }),
            false => None,
        };
        Ok(Self::Custom {
            components,
            format,
            filter,
            substitution,
        })
    }

    /// `parts` are the realm and the components.
    fn apply(&self, parts: &[&str], default_realm: &str) -> Option<String> {
        let Self::Custom {
            components,
            format,
            filter,
            substitution,
        } = self
        else {
            return (parts[0] == default_realm).then(|| parts[1].to_owned());
        };
        if parts.len() - 1 != *components {
            return None;
        }
        let mut name = String::new();
        for (text, index) in format {
            name.extend([text.as_str(), index.map_or("", |index| parts[index])]);
        }
        if filter.as_ref().is_some_and(|it| !it.is_match(&name)) {
            return None;
        }
        Some(match substitution {
            // A limit of 0 replaces all matches.
            Some(it) => (it.pattern)
                .replacen(&name, usize::from(!it.is_global), &it.replacement)
                .into_owned(),
            None => name,
        })
    }
}

fn parse_format(format: &str, components: usize) -> Option<Vec<(String, Option<usize>)>> {
    let (mut parts, mut rest) = (Vec::new(), format);
    while let Some((text, after)) = rest.split_once('$') {
        rest = after.trim_start_matches(|c: char| c.is_ascii_digit());
        let index = after[..after.len() - rest.len()].parse().ok();
        let index = index.filter(|index| *index <= components)?;
        parts.push((text.to_owned(), Some(index)));
    }
    parts.push((rest.to_owned(), None));
    Some(parts)
}

fn regex(pattern: &str) -> Result<Regex, &'static str> {
    Regex::new(pattern).map_err(
        |_| "correct its regular expression; look-around and backreferences are not supported",
    )
}

/// Replaces Java's `\Q…\E` with escaped text.
fn unquoted(pattern: &str) -> String {
    let (mut result, mut rest) = (String::new(), pattern);
    while let Some((before, after)) = rest.split_once("\\Q") {
        let (quoted, after) = after.split_once("\\E").unwrap_or((after, ""));
        result.extend([before, &regex::escape(quoted)]);
        rest = after;
    }
    result + rest
}

/// Translates a replacement from Java, where `$1a` is a group followed by a letter, and a backslash escapes.
fn replacement(java: &str) -> String {
    let (mut result, mut chars) = (String::new(), java.chars().peekable());
    while let Some(c) = chars.next() {
        match (c, chars.peek().copied()) {
            ('$', Some(group @ '0'..='9')) => result.extend(['$', '{', group, '}']),
            ('\\', Some('$')) => result.push_str("$$"),
            ('\\', Some(escaped)) => result.push(escaped),
            _ => {
                result.push(c);
                continue;
            }
        }
        chars.next();
    }
    result
}
