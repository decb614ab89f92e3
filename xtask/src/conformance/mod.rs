//! `cargo xtask conformance`: builds the same guest in every SDK language and in both styles, and runs one
//! test suite against all of them. A second suite does the same for one class in each language that has
//! classes.
//!
//! `sdk/CONFORMANCE.md` specifies the guests. A language whose tools are missing is skipped, with a hint on
//! how to install them. If the tools are present, a failed build is an error.

mod cases;
mod classes;
mod client;
mod languages;
mod live;
mod results;
mod socket;
mod sql;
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
use self::classes::ClassGuest;
use self::client::HandlerClient;
use self::languages::{CLASS_LANGUAGES, GuestBuild, LANGUAGES};
use self::results::{Column, Table};
use self::style::WorkloadStyle;
use crate::suite::Skips;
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
    /// Run only the suite for classes.
    #[arg(long)]
    classes: bool,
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
            artefacts::use_binary(step::build_for_tests("shardloom")?);
        }
        let is_selected =
            |name: &str| self.language.is_empty() || self.language.iter().any(|selected| selected == name);
        let guests = build(&toolchain, |name| !self.classes && is_selected(name), is_selected)?;
        if self.all && !guests.skips.is_empty() {
            bail!("{}", guests.skips.join("; "));
        }
        run_suites(&guests)
    }
}

/// Builds the guests in every language whose tools are installed, and runs the suites against them.
pub(crate) fn build_and_test(toolchain: &Toolchain) -> Result<Skips> {
    let guests = build(toolchain, |_| true, |_| true)?;
    run_suites(&guests)?;
    Ok(guests.skips)
}

/// A built conformance guest.
struct ConformanceGuest {
    language: &'static str,
    style: WorkloadStyle,
    component: PathBuf,
}

#[derive(Default)]
struct BuiltGuests {
    handlers: Vec<ConformanceGuest>,
    classes: Vec<ClassGuest>,
    skips: Skips,
}

impl BuiltGuests {
    /// Returns the component of a build. If its tools are missing, prints and records that instead.
    fn component(
        &mut self,
        language: &str,
        style: &str,
        build: Result<GuestBuild>,
    ) -> Result<Option<PathBuf>> {
        match build.with_context(|| format!("the guest in {language} ({style})"))? {
            GuestBuild::Component(component) => Ok(Some(component)),
            GuestBuild::Missing(tools) => {
                eprintln!("{language} ({style}) is skipped: {tools}");
                self.skips.push(format!("{language} ({style}): {tools}"));
                Ok(None)
            }
        }
    }
}

fn build(
    toolchain: &Toolchain,
    includes_handlers: impl Fn(&str) -> bool,
    includes_class: impl Fn(&str) -> bool,
) -> Result<BuiltGuests> {
    languages::check_list()?;
    let mut guests = BuiltGuests::default();
    for language in LANGUAGES.iter().filter(|language| includes_handlers(language.name)) {
        for style in WorkloadStyle::ALL {
            if let Some(component) =
                guests.component(language.name, style.name(), language.build(style, toolchain))?
            {
                guests.handlers.push(ConformanceGuest { language: language.name, style, component });
            }
        }
    }
    for language in CLASS_LANGUAGES.iter().filter(|language| includes_class(language.name)) {
        if let Some(component) = guests.component(language.name, "class", language.build(toolchain))? {
            guests.classes.push(ClassGuest { language: language.name, component });
        }
    }
    Ok(guests)
}

fn run_suites(guests: &BuiltGuests) -> Result<()> {
    // Use one shard, so that a scan returns everything that the suite has written.
    let mut options = ClusterOptions { shards: 1, ..ClusterOptions::new(3)? };
    options.flags.extend(["--set", "http.loopback_grants=true"].map(str::to_owned));
    let call_timeout = format!("timings.call_default_ms={}", CALL_TIMEOUT.as_millis());
    options.flags.extend(["--set".to_owned(), call_timeout]);
    let cluster = Cluster::start_with(options)?;
    let tables = [run_handlers(&cluster, &guests.handlers)?, classes::run(&cluster, &guests.classes)?];
    tables.iter().for_each(Table::print);
    let results = || tables.iter().flat_map(Table::results);
    let failure_count = results().filter(|result| result.is_err()).count();
    if failure_count > 0 {
        eprintln!("{}", cluster.logs());
        bail!("{failure_count} of {} failed", results().count());
    }
    Ok(())
}

fn run_handlers(cluster: &Cluster, guests: &[ConformanceGuest]) -> Result<Table> {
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
        let client = HandlerClient { cluster, workload, object_workload: objects, style: *style };
        let results = cases_of(*style).map(|case| (case.check)(&client)).collect();
        columns.push(Column { language, style: style.name(), results });
    }
    Ok(Table { cases: cases_of(WorkloadStyle::ShardHandler).map(|case| case.name).collect(), columns })
}

/// Returns the cases of a style. Those of a shard handler extend those of an HTTP component.
fn cases_of(style: WorkloadStyle) -> impl Iterator<Item = ConformanceCase> {
    CASES.into_iter().chain(HANDLER_CASES.into_iter().filter(move |_| style == WorkloadStyle::ShardHandler))
}

/// The time that a guest's log line may take to reach a reader.
const LOG_TIMEOUT: std::time::Duration = cluster::READY_TIMEOUT;

/// The timeout of a call. Beside a compiler, a looping guest gets less than a tenth of a CPU, so it needs
/// more than the default of 10 s to reach its CPU limit of 1 s.
const CALL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);
