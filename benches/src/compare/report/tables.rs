//! Tables with one column per system, followed by the ratios of the first system to each of the others.

use super::format::{describe, number};
use super::metrics::{self, Metric};
use crate::compare::results::Results;
use crate::compare::workload::Workload;
use crate::report::{Rounds, ratio};
use comfy_table::{CellAlignment, presets::ASCII_MARKDOWN};
use serde::Serialize;

#[derive(Serialize)]
pub struct Table {
    title: String,
    caption: String,
    columns: Vec<String>,
    rows: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    label: String,
    cells: Vec<Cell>,
}

#[derive(Clone, Serialize)]
struct Cell {
    value: String,
    /// The lowest and the highest round, if they differ.
    range: Option<String>,
}

/// One table for each workload that has results.
pub fn details(results: &Results) -> Vec<Table> {
    let table = |workload: &Workload| Table {
        title: workload.name.clone(),
        caption: describe(workload),
        columns: columns(results),
        rows: rows(results, workload),
    };
    results
        .workloads
        .iter()
        .map(table)
        .filter(|table| !table.rows.is_empty())
        .collect()
}

/// The first row of each table.
pub fn summary(results: &Results, details: &[Table]) -> Table {
    let headline = |table: &Table| {
        let row = table.rows.first()?;
        Some(Row {
            label: format!("{}: {}", table.title, row.label),
            cells: row.cells.clone(),
        })
    };
    Table {
        title: "Summary".into(),
        caption: "Medians of the rounds, with their range. Peaks, leader changes and failed records show the worst round.".into(),
        columns: columns(results),
        rows: details.iter().filter_map(headline).collect(),
    }
}

fn columns(results: &Results) -> Vec<String> {
    let names = results.systems.iter().map(|system| system.name.clone());
    let ratios = names
        .clone()
        .skip(1)
        .map(|other| format!("{} / {other}", results.systems[0].name));
    names.chain(ratios).collect()
}

/// The first row, which the summary repeats, carries the caveats and any shortage of CPU.
fn rows(results: &Results, workload: &Workload) -> Vec<Row> {
    let metrics = metrics::of(workload).into_iter();
    let mut rows: Vec<_> = metrics
        .filter_map(|metric| row(results, workload, metric))
        .collect();
    if let Some(first) = rows.first_mut() {
        for system in &results.systems {
            let caveats = results.caveats(&[workload], system);
            for note in caveats
                .into_iter()
                .chain(results.cpu_shortage(workload, system))
            {
                first.label += &format!(" ({note})");
            }
        }
    }
    rows
}

/// Returns `None` if no system has a value.
fn row(results: &Results, workload: &Workload, metric: Metric) -> Option<Row> {
    let (mut values, mut cells) = (Vec::new(), Vec::new());
    for system in &results.systems {
        let trials = results.trials_of(workload, system);
        let rounds: Rounds = trials
            .iter()
            .filter_map(|trial| (metric.value)(&trial.measurements))
            .collect();
        let value = match rounds.range() {
            Some((_, highest)) if metric.worst_round => highest,
            _ => rounds.median(),
        };
        let range = rounds
            .range()
            .map(|(low, high)| (number(low), number(high)))
            .filter(|(low, high)| low != high)
            .map(|(low, high)| format!("{low} to {high}"));
        values.push(value);
        cells.push(Cell {
            value: number(value),
            range,
        });
    }
    let (first, others) = values.split_first()?;
    cells.extend(others.iter().map(|other| Cell {
        value: ratio(*first, *other),
        range: None,
    }));
    values.iter().any(|value| value.is_finite()).then_some(Row {
        label: metric.label,
        cells,
    })
}

impl Table {
    pub fn markdown(&self) -> String {
        let escape = |text: &String| text.replace(char::is_control, " ").replace('|', "\\|");
        let mut table = comfy_table::Table::new();
        table.load_style(ASCII_MARKDOWN);
        table.set_header([String::new()].iter().chain(&self.columns).map(escape));
        for row in &self.rows {
            let cells = row.cells.iter().map(|Cell { value, range }| match range {
                Some(range) => format!("{value} ({range})"),
                None => value.clone(),
            });
            table.add_row(std::iter::once(escape(&row.label)).chain(cells));
        }
        for column in table.column_iter_mut().skip(1) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        format!(
            "### {}\n{}\n\n{table}",
            escape(&self.title),
            escape(&self.caption)
        )
    }
}
