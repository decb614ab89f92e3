//! The results of a suite, as a table with one row for each case and one column for each guest.

use anyhow::Result;

pub(super) struct Table {
    pub(super) cases: Vec<&'static str>,
    pub(super) columns: Vec<Column>,
}

/// The results of one guest, in the order of the cases. The last cases may not apply to it.
pub(super) struct Column {
    pub(super) language: &'static str,
    pub(super) style: &'static str,
    pub(super) results: Vec<Result<()>>,
}

impl Table {
    pub(super) fn results(&self) -> impl Iterator<Item = &Result<()>> {
        self.columns.iter().flat_map(|column| &column.results)
    }

    /// Prints the table, and then the errors. Prints nothing if no guest ran.
    pub(super) fn print(&self) {
        if self.columns.is_empty() {
            return;
        }
        let width = self.cases.iter().map(|case| case.len()).max().unwrap_or_default();
        let print_row = |label: &str, cell: &dyn Fn(&Column) -> &'static str| {
            let cells: String = self.columns.iter().map(|column| format!("  {:10}", cell(column))).collect();
            println!("{label:width$}{cells}");
        };
        print_row("", &|column| column.language);
        print_row("", &|column| column.style);
        for (row, case) in self.cases.iter().enumerate() {
            print_row(case, &|column| match column.results.get(row) {
                Some(Ok(())) => "ok",
                Some(Err(_)) => "FAILED",
                None => "-",
            });
        }
        for Column { language, style, results } in &self.columns {
            for (case, result) in self.cases.iter().zip(results) {
                if let Err(error) = result {
                    println!("{language} ({style}), {case}: {error:#}");
                }
            }
        }
    }
}
