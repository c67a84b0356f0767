//! Turns results into Markdown tables, a self-contained HTML page and SVG charts.

mod charts;
mod format;
mod metrics;
mod svg;
mod tables;

use super::results::Results;
use anyhow::{Context, Result};
use minijinja::value::Serde;
use serde::Serialize;
use std::path::{Path, PathBuf};
use tables::Table;

#[derive(clap::Args)]
pub struct Options {
    /// The results.json files of `compare`. Runs of different workloads on the same setup are merged; other runs get
    /// their own sections
    #[arg(value_name = "FILE", required = true)]
    results: Vec<PathBuf>,
    /// Where to write report.html and the charts
    #[arg(long, value_name = "DIR", default_value = "target/compare")]
    out: PathBuf,
}

#[derive(Serialize)]
struct Section<'a> {
    results: &'a Results,
    verified_records: String,
    summary: Table,
    charts: Vec<String>,
    details: Vec<Table>,
}

pub fn run(options: &Options) -> Result<()> {
    let mut runs: Vec<Results> = Vec::new();
    for path in &options.results {
        let results = Results::load(path)?;
        match runs.iter_mut().find(|run| run.can_merge(&results)) {
            Some(run) => run.merge(results),
            None => runs.push(results),
        }
    }
    write(&runs, &options.out)
}

/// Writes the page and the charts into `directory`, and prints the tables.
pub(super) fn write(runs: &[Results], directory: &Path) -> Result<()> {
    let save = |name: &str, contents: &str| {
        let path = directory.join(name);
        std::fs::create_dir_all(directory)
            .and_then(|()| std::fs::write(&path, contents))
            .with_context(|| format!("cannot write {}", path.display()))
    };
    let mut sections = Vec::new();
    let mut chart_number = 0;
    for results in runs {
        let mut charts = Vec::new();
        for chart in charts::all(results) {
            let svg = chart.render()?;
            chart_number += 1;
            save(&format!("{chart_number}-{}.svg", chart.file_stem), &svg)?;
            charts.push(svg);
        }
        let details = tables::details(results);
        let verified: u64 = results
            .trials
            .iter()
            .map(|trial| trial.verified_records)
            .sum();
        sections.push(Section {
            results,
            verified_records: format::number(verified as f64),
            summary: tables::summary(results, &details),
            charts,
            details,
        });
    }
    // The template's .html extension turns escaping on.
    let context = minijinja::context! { sections => Serde(&sections) };
    let page = minijinja::Environment::new().render_named_str(
        "page.html",
        include_str!("page.html"),
        context,
    )?;
    save("report.html", &page)?;

    for section in &sections {
        for table in section.details.iter().chain([&section.summary]) {
            println!("\n{}", table.markdown());
        }
    }
    eprintln!("\nReport: {}", directory.join("report.html").display());
    Ok(())
}
