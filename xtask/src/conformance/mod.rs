//! `cargo xtask conformance`: builds the same guest in every SDK language and in both styles, and runs one
//! test suite against all of them.
//!
//! `sdk/CONFORMANCE.md` specifies the guest. A language whose tools are missing is skipped, with a hint on
//! how to install them. If the tools are present, a failed build is an error.

mod cases;
mod client;
mod languages;
mod live;
mod socket;
mod style;
mod subscriber;
mod upstream;
mod waiting;

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use shardloom_harness::cluster::{Cluster, ClusterOptions};
use shardloom_harness::{artefacts, cluster};

use self::cases::{CASES, ConformanceCase, HANDLER_CASES};
use self::client::HandlerClient;
use self::languages::{GuestBuild, LANGUAGES};
use self::style::WorkloadStyle;
use crate::wasm_target::Toolchain;
use crate::{step, wasm_target};

/// Build one guest in every language and style, and hold all of them to one suite.
#[derive(Args)]
pub(crate) struct Conformance {
    /// Only this language; may be repeated.
    #[arg(long)]
    language: Vec<String>,
    /// Fail where a language's tools are missing, too.
    #[arg(long)]
    all: bool,
}

impl Conformance {
    pub(crate) fn run(self) -> Result<()> {
        let is_known = |name: &String| LANGUAGES.iter().any(|language| language.name == *name);
        if let Some(unknown) = self.language.iter().find(|name| !is_known(name)) {
            bail!("there is no SDK for {unknown}: {}", LANGUAGES.map(|language| language.name).join(", "));
        }
        let toolchain = wasm_target::ensure()?;
        // Some guests are built with the `shardloom` binary.
        if std::env::var_os("SHARDLOOM_BIN").is_none() {
            artefacts::use_binary(step::build_binary(false)?);
        }
        let is_selected =
            |name: &str| self.language.is_empty() || self.language.iter().any(|selected| selected == name);
        let (guests, missing) = build(&toolchain, is_selected)?;
        if let (true, Some(missing)) = (self.all, missing) {
            bail!("{missing}");
        }
        run_suite(&guests)
    }
}

/// Builds the guests in every language whose tools are installed, and runs the suite against them.
pub(crate) fn build_and_test(toolchain: &Toolchain) -> Result<()> {
    let (guests, _) = build(toolchain, |_| true)?;
    run_suite(&guests)
}

/// A built conformance guest.
struct ConformanceGuest {
    language: &'static str,
    style: WorkloadStyle,
    component: PathBuf,
}

/// The built guests, and the missing tools of the last skipped language, which are also printed.
type BuiltGuests = (Vec<ConformanceGuest>, Option<String>);

fn build(toolchain: &Toolchain, is_selected: impl Fn(&str) -> bool) -> Result<BuiltGuests> {
    languages::check_list()?;
    let (mut guests, mut missing) = (Vec::new(), None);
    for language in LANGUAGES.iter().filter(|language| is_selected(language.name)) {
        for style in WorkloadStyle::ALL {
            let describe = || format!("the guest in {} ({})", language.name, style.name());
            match language.build(style, toolchain).with_context(describe)? {
                GuestBuild::Component(component) => {
                    guests.push(ConformanceGuest { language: language.name, style, component })
                }
                GuestBuild::Missing(describe) => {
                    eprintln!("{} ({}) is left out: {describe}", language.name, style.name());
                    missing = Some(format!("{}: {describe}", language.name));
                }
            }
        }
    }
    Ok((guests, missing))
}

fn run_suite(guests: &[ConformanceGuest]) -> Result<()> {
    // Use one shard, so that a scan returns everything that the suite has written.
    let mut options = ClusterOptions { shards: 1, ..ClusterOptions::new(3)? };
    options.flags.extend(["--set", "http.loopback_grants=true"].map(str::to_owned));
    let cluster = Cluster::start_with(options)?;
    let mut columns = Vec::new();
    for ConformanceGuest { language, style, component } in guests {
        let workload = style.workload(language);
        let component = component.display().to_string();
        let objects = format!("{workload}-objects");
        for (name, scope) in [(&workload, "shard"), (&objects, "object")] {
            let mut deploy = vec!["deploy", &component, "--name", name, "--config", "greeting=hello"];
            deploy.extend(["--state-scope", scope]);
            deploy.extend(style.deploy_flags());
            if scope == "object" {
                deploy.extend(style.object_scope_flags());
            }
            cluster.cli(&deploy).with_context(|| format!("{name}: deploy"))?;
        }
        let client = HandlerClient { cluster: &cluster, workload, object_workload: objects, style: *style };
        columns.push(cases_of(*style).map(|case| (case.check)(&client)).collect::<Vec<_>>());
    }
    print_results(guests, &columns);
    let failure_count = columns.iter().flatten().filter(|result| result.is_err()).count();
    if failure_count > 0 {
        eprintln!("{}", cluster.logs());
        bail!("{failure_count} of {} failed", columns.iter().flatten().count());
    }
    Ok(())
}

/// Returns the cases of a style. Those of a shard handler extend those of an HTTP component.
fn cases_of(style: WorkloadStyle) -> impl Iterator<Item = ConformanceCase> {
    CASES.into_iter().chain(HANDLER_CASES.into_iter().filter(move |_| style == WorkloadStyle::ShardHandler))
}

/// Prints the results as a table with one column per guest.
fn print_results(guests: &[ConformanceGuest], columns: &[Vec<Result<()>>]) {
    let all_cases = || cases_of(WorkloadStyle::ShardHandler);
    let width = all_cases().map(|case| case.name.len()).max().unwrap_or_default();
    let format_row = |cells: Vec<&str>| cells.iter().map(|cell| format!("  {cell:10}")).collect::<String>();
    println!("{:width$}{}", "", format_row(guests.iter().map(|guest| guest.language).collect()));
    println!("{:width$}{}", "", format_row(guests.iter().map(|guest| guest.style.name()).collect()));
    for (row, case) in all_cases().enumerate() {
        let cells = columns.iter().map(|column| match column.get(row) {
            Some(Ok(())) => "ok",
            Some(Err(_)) => "FAILED",
            None => "-",
        });
        println!("{:width$}{}", case.name, format_row(cells.collect()));
    }
    for (guest, column) in guests.iter().zip(columns) {
        for (case, result) in all_cases().zip(column) {
            if let Err(error) = result {
                println!("{} ({}), {}: {error:#}", guest.language, guest.style.name(), case.name);
            }
        }
    }
}

/// The time that a guest's log line may take to reach a reader.
const LOG_TIMEOUT: std::time::Duration = cluster::READY_TIMEOUT;
