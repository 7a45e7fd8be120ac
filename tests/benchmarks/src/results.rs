//! The samples of a benchmark, and the tables that the documents show of them.

use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// The README has some rows of this benchmark too.
const IN_README: &str = "compare";
const ROWS_IN_README: [&str; 5] = [
    "A worker loses power: its task runs again",
    "Create 12 replicas",
    "Rolling update of 4 replicas",
    "Overlay network: TCP throughput",
    "The leader loses power: a change is accepted",
];

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Results {
    pub date: String,
    pub machine: String,
    pub rows: Vec<Row>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Row {
    pub name: String,
    pub unit: Unit,
    pub cells: Vec<Cell>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cell {
    pub column: String,
    pub samples: Vec<f64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unit {
    Seconds,
    Milliseconds,
    Microseconds,
    Bytes,
    Mebibytes,
    GigabitsPerSecond,
    PerSecond,
    PerCpuSecond,
    Percent,
    Count,
}

impl Unit {
    /// With about three significant digits.
    pub fn format(self, value: f64) -> String {
        let suffix = match self {
            Unit::Seconds => " s",
            Unit::Milliseconds => " ms",
            Unit::Microseconds => " µs",
            Unit::Bytes => " B",
            Unit::Mebibytes => " MiB",
            Unit::GigabitsPerSecond => " Gbit/s",
            Unit::PerSecond => "/s",
            Unit::Percent => " %",
            Unit::Count | Unit::PerCpuSecond => "",
        };
        let decimals = match value.abs() {
            _ if value.fract() == 0.0 => 0,
            ..10.0 => 2,
            ..100.0 => 1,
            _ => 0,
        };
        format!("{value:.decimals$}{suffix}")
    }
}

impl Cell {
    pub fn median(&self) -> f64 {
        let mut sorted = self.samples.clone();
        sorted.sort_by(f64::total_cmp);
        sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2])
    }
}

impl Row {
    /// Whether the row compares skep with others, and no column has a better median than this one.
    fn is_best(&self, cell: &Cell) -> bool {
        let is_comparison = self.cells.len() > 1 && self.cells.iter().any(|it| it.column == "skep");
        let is_better = |other: &Cell| {
            if matches!(self.unit, Unit::GigabitsPerSecond | Unit::PerCpuSecond) {
                other.median() > cell.median()
            } else {
                other.median() < cell.median()
            }
        };

        is_comparison && !self.cells.iter().any(is_better)
    }
}

impl Results {
    /// `software`: what the results depend on, beside the machine and skep.
    pub fn new(software: &str) -> Results {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let processors = read("/proc/cpuinfo");
        let kernel = read("/proc/sys/kernel/osrelease");
        let model = processors.lines().find(|it| it.starts_with("model name"));
        let model = model
            .and_then(|it| it.split_once(": "))
            .map_or("unknown", |(_, it)| it);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let kernel = kernel.split(['-', '\n']).next().unwrap_or_default();
        Results {
            date: format!(
                "{:.10}",
                common::time::calendar::rfc3339(runtime::clock::wall())
            ),
            machine: format!("{cores} cores ({model}), Linux {kernel}, {software}"),
            rows: Vec::new(),
        }
    }

    /// Also prints the sample, as progress.
    pub fn add(&mut self, column: &str, name: &str, unit: Unit, value: f64) {
        eprintln!("{column:30} {name:56} {:>12}", unit.format(value));
        if !self.rows.iter().any(|it| it.name == name) {
            self.rows.push(Row {
                name: name.to_owned(),
                unit,
                cells: Vec::new(),
            });
        }
        let row = self
            .rows
            .iter_mut()
            .find(|it| it.name == name)
            .expect("it was added");
        let value = (value * 1e3).round() / 1e3;
        match row.cells.iter_mut().find(|it| it.column == column) {
            Some(cell) => cell.samples.push(value),
            None => row.cells.push(Cell {
                column: column.to_owned(),
                samples: vec![value],
            }),
        }
    }

    #[track_caller]
    pub fn median(&self, column: &str, name: &str) -> f64 {
        let cells = self
            .rows
            .iter()
            .filter(|it| it.name == name)
            .flat_map(|it| &it.cells);
        let found = cells
            .filter(|it| it.column == column)
            .map(Cell::median)
            .next();
        found.unwrap_or_else(|| panic!("there is no `{name}` of {column}"))
    }

    /// The medians as Markdown, with the date and the machine.
    pub fn table(&self) -> String {
        let cells = self.rows.first().map_or(&[][..], |it| &it.cells);
        let titles: String = cells.iter().map(|it| format!(" {} |", it.column)).collect();
        let mut table = format!("| |{titles}\n|---|{}\n", "--:|".repeat(cells.len()));
        for row in &self.rows {
            table += &format!("| {} |", row.name);
            for title in cells {
                // A column may lack a feature.
                let Some(cell) = row.cells.iter().find(|it| it.column == title.column) else {
                    table += " – |";
                    continue;
                };

                let value = row.unit.format(cell.median());
                if row.is_best(cell) {
                    table += &format!(" **{value}** |");
                } else {
                    table += &format!(" {value} |");
                }
            }
            table += "\n";
        }
        let runs = cells.first().map_or(0, |it| it.samples.len());
        format!(
            "{table}\nMedians of {runs}, {}: {}.\n",
            self.date, self.machine
        )
    }

    /// The published results of a benchmark.
    pub fn read(benchmark: &str) -> io::Result<Results> {
        Ok(serde_json::from_slice(&std::fs::read(raw_data(
            benchmark,
        ))?)?)
    }

    /// Replaces the raw data, the plot and the tables in the repository.
    pub fn publish(&self, benchmark: &str) -> io::Result<()> {
        let rows: Vec<String> = self.rows.iter().flat_map(serde_json::to_string).collect();
        let [date, machine] = [&self.date, &self.machine].map(|it| serde_json::json!(it));
        let rows = rows.join(",\n");
        let json = format!("{{\"date\":{date},\"machine\":{machine},\"rows\":[\n{rows}\n]}}\n");
        std::fs::write(raw_data(benchmark), json)?;
        for (path, content) in self.documents(benchmark)? {
            std::fs::write(path, content)?;
        }
        eprintln!("\n{}\nThe results are in docs/benchmarks.md.", self.table());
        Ok(())
    }

    /// The files that show these results, with the content that they must have.
    pub fn documents(&self, benchmark: &str) -> io::Result<Vec<(PathBuf, String)>> {
        let mut documents = vec![(raw_data(benchmark).with_extension("svg"), self.plot())];

        let mut tables = vec![("docs/benchmarks.md", self.table())];
        if benchmark == IN_README {
            let mut excerpt = self.clone();
            excerpt
                .rows
                .retain(|it| ROWS_IN_README.contains(&it.name.as_str()));
            tables.push(("README.md", excerpt.table()));
        }

        for (path, table) in tables {
            let path = in_repository(path);
            let marker = format!("<!-- deploy/dev/bench {benchmark} -->\n");
            let text = std::fs::read_to_string(&path)?;
            let [before, _, after] = text.split(&marker).collect::<Vec<_>>()[..] else {
                return Err(io::Error::other(format!(
                    "{} needs two of {marker}",
                    path.display()
                )));
            };
            documents.push((path, [before, &table, after].join(&marker)));
        }
        Ok(documents)
    }
}

fn raw_data(benchmark: &str) -> PathBuf {
    in_repository(&format!("docs/benchmarks/{benchmark}.json"))
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}
