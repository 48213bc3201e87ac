//! The last hour of this server, as SVG.

use maud::{Html, html};
use quorate_server::admin::samples::Sample;

use crate::page::{Shown, clock_time};
use crate::visit::Visit;

/// Of the drawing; several samples that fall on one step show as their largest.
const WIDTH: i64 = 480;
const HEIGHT: f64 = 120.0;
const STEP: i64 = 2;
/// A young server's charts are of a shorter time.
const SPANS_MS: [i64; 3] = [300_000, 900_000, 3_600_000];

type Series = (&'static str, fn(&Sample) -> Option<f64>);

const fn times<const STAGE: usize>() -> [Series; 2] {
    [
        ("median", |it| Some(it.times_ms[STAGE]?[0])),
        ("99th percentile", |it| Some(it.times_ms[STAGE]?[1])),
    ]
}

const CHARTS: [(&str, &[Series]); 9] = [
    (
        "Requests per second",
        &[
            ("reads", |it| Some(it.reads)),
            ("writes", |it| Some(it.writes)),
        ],
    ),
    ("Read latency, ms", &times::<0>()),
    ("Write latency, ms", &times::<1>()),
    ("Log sync latency, ms", &times::<4>()),
    ("Quorum commit latency, ms (as leader)", &times::<2>()),
    ("Latency from leader to apply, ms", &times::<3>()),
    ("Syncs per second", &[("syncs", |it| Some(it.syncs))]),
    (
        "Writes in flight",
        &[("writes", |it| Some(it.writes_under_way))],
    ),
    ("Connections", &[("clients", |it| Some(it.connections))]),
];

pub(crate) async fn all(visit: &Visit) -> Shown {
    let samples: Vec<_> = visit.console.past.lock().samples.iter().copied().collect();
    let known_ms = samples
        .last()
        .zip(samples.first())
        .map_or(0, |(last, first)| last.0 - first.0);
    let span_ms = SPANS_MS
        .into_iter()
        .find(|ms| *ms >= known_ms)
        .unwrap_or(SPANS_MS[2]);
    Ok(html! {
        h1 { "Live" }
        p.none { "Metrics of this server for the last hour, sampled every five seconds." }
        div.charts { @for (title, series) in CHARTS { (chart(title, series, &samples, span_ms)) } }
    })
}

/// 1, 2 or 5 times a power of ten.
fn round_above(value: f64) -> f64 {
    let value = if value > 0.0 { value } else { 1.0 };
    let power = 10f64.powf(value.log10().floor());
    [1.0, 2.0, 5.0]
        .map(|it| it * power)
        .into_iter()
        .find(|it| *it >= value)
        .unwrap_or(10.0 * power)
}

fn figure(value: f64) -> String {
    match value {
        100.0.. => crate::page::count(format!("{value:.0}")),
        _ => format!("{value:.2}")
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned(),
    }
}

fn chart(title: &str, series: &[Series], samples: &[(i64, Sample)], span_ms: i64) -> Html {
    let values = series
        .iter()
        .flat_map(|(_, of)| samples.iter().filter_map(|(_, it)| of(it)));
    let top = round_above(values.fold(0.0, f64::max));
    let end_ms = samples.last().map_or(0, |(ms, _)| *ms);
    let x = |ms: i64| WIDTH - (end_ms - ms) * WIDTH / span_ms / STEP * STEP;
    let line = |of: fn(&Sample) -> Option<f64>| {
        let mut is_drawing = false;
        let points = samples
            .chunk_by(|a, b| x(a.0) == x(b.0))
            .filter_map(|some| {
                let value = some.iter().filter_map(|(_, it)| of(it)).reduce(f64::max);
                let was_drawing = std::mem::replace(&mut is_drawing, value.is_some());
                let point = format!("{} {:.0}", x(some[0].0), HEIGHT - HEIGHT * value? / top);
                // A point by itself shows as a dot.
                Some(if was_drawing {
                    format!("L{point}")
                } else {
                    format!("M{point}h0")
                })
            });
        points.collect::<String>()
    };
    html! {
        figure {
            figcaption { (title) }
            div.axis { span { (figure(top)) } }
            svg viewBox={ "-3 -3 " (WIDTH + 6) " " (HEIGHT + 6.0) } role="img" aria-label=(title) {
                path.grid d={ "M0 0H" (WIDTH) "M0 " (HEIGHT / 2.0) "H" (WIDTH) "M0 " (HEIGHT) "H" (WIDTH) } {}
                @for (number, (_, of)) in series.iter().enumerate() { path class={ "s" (number) } d=(line(*of)) {} }
            }
            div.axis { @if end_ms > 0 { @for part in [2, 1, 0] { span { (clock_time(end_ms - span_ms * part / 2)) } } } }
            p { @for (number, (name, of)) in series.iter().enumerate() {
                span class={ "key s" (number) } { (name) " " b { (samples.last().and_then(|(_, it)| of(it)).map_or_else(|| "–".to_owned(), figure)) } }
            } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_of_samples_fits_its_chart_and_keeps_its_peak() {
        let sample = |second: i64| Sample {
            reads: if second == 1805 { 1900.0 } else { 0.0 },
            ..Sample::default()
        };
        let samples: Vec<_> = (0..3600)
            .step_by(5)
            .map(|second| (second * 1000, sample(second)))
            .collect();
        let svg = chart("", CHARTS[0].1, &samples, SPANS_MS[2]).into_string();
        assert!(
            svg.contains("2,000") && svg.contains(" 6L") && svg.len() < 5_000,
            "{svg}"
        );
    }
}
