//! All metrics in Prometheus' text format, with the names that ZooKeeper's Prometheus provider gives them.
//!
//! The names are bare (`znode_count`), and counters do not end in `_total`: dashboards ask for them so. What
//! ZooKeeper does not have begins with `quorate_`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::families;
use super::family::{Family, Histogram, Labels, Number, Samples};
use crate::admin::visitor::Visitor;
use crate::serving::node::Node;
use crate::system::text::printable_except;
use crate::system::times::{Buckets, as_f64};

/// What an answer with metrics says it is.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The samples that somebody wants, by their whole names; all, if it names none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted(BTreeSet<String>);

impl Wanted {
    /// By `name[]`, as Prometheus' client library for Java has it, which ZooKeeper's port is made of.
    pub fn by(query: Option<&str>) -> Self {
        let pairs = query.unwrap_or_default().split('&');
        let pairs = pairs.filter_map(|pair| pair.split_once('='));
        let names = pairs.filter(|(key, _)| decoded(key) == "name[]");
        Self(names.map(|(_, name)| decoded(name)).collect())
    }

    fn has(&self, sample: &str) -> bool {
        self.0.is_empty() || self.0.contains(sample)
    }
}

/// A part of a query, with its characters for `%5B` and the like.
pub(in crate::admin) fn decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let code = part
            .get(..2)
            .and_then(|code| u8::from_str_radix(code, 16).ok());
        let (byte, rest) = code.map_or((b'%', part), |byte| (byte, &part[2..]));
        bytes.push(byte);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Renders the metrics of a server. It reads `/proc` and the state, so call it on a thread that may block.
pub(crate) fn page(server: &Node, visitor: &Visitor, wanted: &Wanted) -> String {
    render_families(server, &families(server, visitor), wanted)
}

/// Like `page`, but names no znode or key, for readers who may not be allowed to see them.
pub fn page_without_paths(server: &Node, wanted: &Wanted) -> String {
    let mut families = families(server, &Visitor::default());
    families.iter_mut().for_each(Family::hide_paths);
    render_families(server, &families, wanted)
}

fn render_families(server: &Node, families: &[Family], wanted: &Wanted) -> String {
    let counted = families.iter().filter_map(|family| match &family.samples {
        Samples::Times(times) => Some((family.name, times.buckets)),
        _ => None,
    });
    let counted: BTreeMap<&'static str, Buckets> = counted.collect();
    let now_ms = server.clock.monotonic_ms();
    let recent = server.metrics.recent.of(&counted, now_ms);
    print(families, &recent, wanted)
}

fn print(families: &[Family], recent: &BTreeMap<&'static str, Buckets>, wanted: &Wanted) -> String {
    let text = String::with_capacity(64 * 1024);
    let mut page = Page { text, wanted };
    for family in families {
        let name = family.name;
        let kind = match &family.samples {
            Samples::Counter(_) | Samples::Counters(_) => "counter",
            Samples::Gauge(_) | Samples::Gauges(_) => "gauge",
            Samples::Times(_) | Samples::Numbers(_) | Samples::ByKey(_) => "summary",
            Samples::Histograms(_) => "histogram",
        };
        let before = page.text.len();
        let _ = writeln!(page.text, "# HELP {name} {}", family.help);
        let _ = writeln!(page.text, "# TYPE {name} {kind}");
        let head = page.text.len();
        match &family.samples {
            Samples::Counter(number) => page.sample(name, &[], &Number::from(*number)),
            Samples::Gauge(number) => page.sample(name, &[], number),
            Samples::Counters(all) | Samples::Gauges(all) => {
                for (labels, number) in all {
                    page.sample(name, labels, number);
                }
            }
            Samples::Times(times) => {
                let buckets = recent.get(name).unwrap_or(&times.buckets);
                for (label, share) in [("0.5", 0.5), ("0.9", 0.9), ("0.99", 0.99)] {
                    // Not a number, where nothing came lately: that is how it is said.
                    let quantile = times.quantile_us(buckets, share);
                    let quantile = quantile.map_or(f64::NAN, |us| us / 1000.0);
                    let labels = [("quantile", label.to_owned())];
                    page.sample(name, &labels, &quantile);
                }
                let sum_ms = as_f64(times.summary.sum) / 1000.0;
                page.sample(&format!("{name}_sum"), &[], &sum_ms);
                page.sample(&format!("{name}_count"), &[], &times.summary.count);
            }
            Samples::Numbers(summary) => {
                page.sample(&format!("{name}_sum"), &[], &summary.sum);
                page.sample(&format!("{name}_count"), &[], &summary.count);
            }
            Samples::ByKey(all) => {
                for (key, summary) in all {
                    let labels = [("key", key.clone())];
                    page.sample(&format!("{name}_sum"), &labels, &summary.sum);
                    page.sample(&format!("{name}_count"), &labels, &summary.count);
                }
            }
            Samples::Histograms(all) => {
                for (labels, histogram) in all {
                    page.histogram(name, labels, histogram);
                }
            }
        }
        if page.text.len() == head && !wanted.0.is_empty() {
            page.text.truncate(before);
        }
    }
    page.text
}

struct Page<'a> {
    text: String,
    wanted: &'a Wanted,
}

impl Page<'_> {
    fn sample(
        &mut self,
        name: &str,
        labels: &[(&'static str, String)],
        value: &dyn std::fmt::Display,
    ) {
        if !self.wanted.has(name) {
            return;
        }
        self.text.push_str(name);
        for (index, (label, value)) in labels.iter().enumerate() {
            let separator = if index == 0 { '{' } else { ',' };
            let _ = write!(self.text, "{separator}{label}=\"");
            for character in printable_except(value, &['\n']).chars() {
                match character {
                    '\\' => self.text.push_str("\\\\"),
                    '"' => self.text.push_str("\\\""),
                    '\n' => self.text.push_str("\\n"),
                    character => self.text.push(character),
                }
            }
            self.text.push('"');
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        let _ = writeln!(self.text, " {value}");
    }

    fn histogram(&mut self, name: &str, labels: &Labels, histogram: &Histogram) {
        let mut count = 0;
        let buckets = histogram
            .buckets
            .iter()
            .map(|(bound, number)| (bound.to_string(), *number))
            .chain([("+Inf".to_owned(), histogram.beyond)]);
        let bucket = format!("{name}_bucket");
        for (bound, number) in buckets {
            count += number;
            let mut labels = labels.clone();
            labels.push(("le", bound));
            self.sample(&bucket, &labels, &count);
        }
        self.sample(&format!("{name}_sum"), labels, &histogram.sum);
        self.sample(&format!("{name}_count"), labels, &count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Summary, Times};

    #[test]
    fn each_kind_is_printed_as_prometheus_reads_it() {
        let mut times = Times::default();
        times.record(1_500);
        let mut numbers = Summary::NONE;
        numbers.record(7);
        let family = |name, samples| Family {
            name,
            help: "Help.",
            samples,
        };
        let label = |value: &str| vec![("path", value.to_owned())];
        let families = [
            family("counter", Samples::Counter(3)),
            family("gauge", Samples::Gauge(Number::Real(0.25))),
            family(
                "labelled",
                Samples::Gauges(vec![(label("a\"\\\n"), Number::Whole(-1))]),
            ),
            family("times", Samples::Times(Box::new(times))),
            family("numbers", Samples::Numbers(numbers)),
            family(
                "histogram",
                Samples::Histograms(vec![(
                    label("/a"),
                    Histogram {
                        buckets: vec![(0.001, 2), (1.0, 3)],
                        beyond: 1,
                        sum: 4.5,
                    },
                )]),
            ),
        ];
        let recent = BTreeMap::from([("times", Buckets::default())]);
        let expected = r#"# HELP counter Help.
# TYPE counter counter
counter 3
# HELP gauge Help.
# TYPE gauge gauge
gauge 0.25
# HELP labelled Help.
# TYPE labelled gauge
labelled{path="a\"\\\n"} -1
# HELP times Help.
# TYPE times summary
times{quantile="0.5"} NaN
times{quantile="0.9"} NaN
times{quantile="0.99"} NaN
times_sum 1.5
times_count 1
# HELP numbers Help.
# TYPE numbers summary
numbers_sum 7
numbers_count 1
# HELP histogram Help.
# TYPE histogram histogram
histogram_bucket{path="/a",le="0.001"} 2
histogram_bucket{path="/a",le="1"} 5
histogram_bucket{path="/a",le="+Inf"} 6
histogram_sum{path="/a"} 4.5
histogram_count{path="/a"} 6
"#;
        assert_eq!(print(&families, &recent, &Wanted::default()), expected);
        let wanted = Wanted::by(Some(
            "name%5B%5D=gauge&name[]=times_sum&name[]=histogram&name=counter",
        ));
        let expected = "# HELP gauge Help.\n# TYPE gauge gauge\ngauge 0.25\n\
                        # HELP times Help.\n# TYPE times summary\ntimes_sum 1.5\n";
        assert_eq!(print(&families, &recent, &wanted), expected);
    }
}
