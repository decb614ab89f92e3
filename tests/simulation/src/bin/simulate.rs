//! Runs the cluster simulation on many seeds or on one seed with a trace, or runs the model checker.

use anyhow::Result;
use clap::Parser;
use shardloom_sharding::protocol::rules::Rule;
use shardloom_simulation::cluster::Mix;
use shardloom_simulation::rules::RuleSet;
use shardloom_simulation::{cluster, model};

/// The length of a random walk. All proposals, writes and crashes of a configuration happen well within this
/// many steps.
const WALK_STEPS_MAX: usize = 200;

#[derive(Parser)]
#[command(about = "Runs whole clusters of protocol cores on seeded schedules and checks every promise.")]
struct Arguments {
    /// How many seeds to run.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    start: u64,
    /// Runs this seed alone, with a trace.
    #[arg(long)]
    seed: Option<u64>,
    /// Leaves a rule of the protocol out, by its name.
    #[arg(long)]
    without: Option<String>,
    /// Lets only a part of everything go wrong.
    #[arg(long)]
    mix: Option<Mix>,
    /// Searches the small worlds instead.
    #[arg(long)]
    model: bool,
    /// Searches this world only.
    #[arg(long)]
    world: Option<String>,
    /// Walks so many times at random through each world instead of searching it.
    #[arg(long)]
    walks: Option<usize>,
    /// The most states of one world.
    #[arg(long, default_value_t = 20_000_000)]
    states: usize,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let is_named = |rule: &Rule| Some(format!("{rule:?}")) == arguments.without;
    let rules = RuleSet(Rule::ALL.into_iter().find(is_named));
    if arguments.without.is_some() && rules.0.is_none() {
        anyhow::bail!("no such rule; there are {:?}", Rule::ALL);
    }
    if arguments.model {
        return search_worlds(&arguments, rules);
    }
    let run = |seed, trace| match arguments.mix {
        Some(mix) => cluster::run_mix(rules, mix, seed, trace),
        None => cluster::run(rules, seed, trace),
    };
    if let Some(seed) = arguments.seed {
        match run(seed, true) {
            Ok(outcome) => println!("seed {seed}: {outcome:?}"),
            Err(violation) => {
                println!("seed {seed}: {}", violation.0);
                std::process::exit(1);
            }
        }
        return Ok(());
    }
    let mut slowest = 0;
    let mut replies = (0, 0);
    for seed in arguments.start..arguments.start + arguments.seeds {
        match run(seed, false) {
            Ok(outcome) => {
                slowest = slowest.max(outcome.recovered_ms);
                replies = (replies.0 + outcome.replies.0, replies.1 + outcome.replies.1);
            }
            Err(violation) => {
                println!("seed {seed}: {}\nreplay it with --seed {seed}", violation.0);
                std::process::exit(1);
            }
        }
    }
    println!(
        "{} seeds, no violation; {} writes and {} reads were answered; at worst all shards were served {slowest} ms after the last fault",
        arguments.seeds, replies.0, replies.1
    );
    Ok(())
}

fn search_worlds(arguments: &Arguments, rules: RuleSet) -> Result<()> {
    let is_selected = |name: &str| arguments.world.as_ref().is_none_or(|world| world == name);
    for shape in model::configs().into_iter().filter(|shape| is_selected(shape.name)) {
        let start = std::time::Instant::now();
        let finding = match arguments.walks {
            Some(walks) => model::walk(&shape, rules, arguments.start, walks, WALK_STEPS_MAX),
            None => model::search(&shape, rules, arguments.states),
        };
        let extent = if finding.is_exhaustive { "all" } else { "the first" };
        println!(
            "{}: {extent} {} states, {} steps deep, {:.1} s",
            shape.name,
            finding.states,
            finding.depth,
            start.elapsed().as_secs_f32()
        );
        if let Some((violation, steps)) = finding.violation {
            println!("{violation}\n  {}", steps.join("\n  "));
            std::process::exit(1);
        }
    }
    Ok(())
}
