//! Runs all scenarios, or those whose names begin with one of the arguments.

use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    let prefixes: Vec<String> = std::env::args().skip(1).collect();
    let mut scenarios = quorate_model::scenarios();
    let is_unknown = |prefix: &&String| !scenarios.iter().any(|it| it.name.starts_with(*prefix));
    if let Some(prefix) = prefixes.iter().find(is_unknown) {
        eprintln!("no scenario's name begins with {prefix:?}; choose from:");
        scenarios.iter().for_each(|it| eprintln!("  {}", it.name));
        return ExitCode::from(2);
    }
    scenarios.retain(|it| {
        prefixes.is_empty() || prefixes.iter().any(|prefix| it.name.starts_with(prefix))
    });
    let mut status = ExitCode::SUCCESS;
    for scenario in scenarios {
        let started = Instant::now();
        let (verdict, report) = match scenario.run() {
            Ok(report) => ("ok", report),
            Err(report) => {
                status = ExitCode::FAILURE;
                ("FAILED", report)
            }
        };
        println!(
            "{verdict} {} ({:.1?}): {report}",
            scenario.name,
            started.elapsed()
        );
    }
    status
}
