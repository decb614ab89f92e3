//! Runs the handover scenarios in `scenarios/`. The README there lists their commands.

use std::error::Error;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use shardloom_sharding::ids::NodeId;
use shardloom_simulation::cluster::{ScriptedCluster, Violation};

/// A node's name in a scenario, such as `n1`.
#[derive(Clone, Copy)]
struct NodeName(NodeId);

impl FromStr for NodeName {
    type Err = String;

    fn from_str(text: &str) -> Result<NodeName, String> {
        let number = text.strip_prefix('n').and_then(|number| number.parse().ok());
        number.map(|number| NodeName(NodeId(number))).ok_or_else(|| format!("invalid node name {text:?}"))
    }
}

#[derive(goldenscript::Command)]
enum ScenarioCommand {
    Cluster {
        #[arg(key)]
        nodes: u64,
    },
    Settle {
        #[arg(key)]
        until: Option<String>,
    },
    Wait {
        #[arg(key)]
        ms: u64,
        #[arg(key)]
        until: Option<String>,
    },
    Write(NodeName, char),
    Read(NodeName),
    Crash(NodeName),
    Restart(NodeName),
    Wipe(NodeName),
    Leave(NodeName),
    Drain(NodeName),
    Compact(NodeName),
    Elect(NodeName),
    Partition(NodeName, #[arg(optional)] Vec<NodeName>),
    Heal,
    Status,
}

#[derive(Default)]
struct ScenarioRunner {
    cluster: Option<ScriptedCluster>,
}

impl ScenarioRunner {
    fn execute(&mut self, command: &ScenarioCommand) -> Result<String, Violation> {
        if let ScenarioCommand::Cluster { nodes } = command {
            self.cluster = Some(ScriptedCluster::start(*nodes)?);
        }
        let cluster = self.cluster.as_mut().expect("a scenario must start with `cluster`");
        match command {
            ScenarioCommand::Cluster { .. } | ScenarioCommand::Status => cluster.status(),
            ScenarioCommand::Settle { until } => run(cluster, Duration::ZERO, until.as_deref())?,
            ScenarioCommand::Wait { ms, until } => {
                run(cluster, Duration::from_millis(*ms), until.as_deref())?
            }
            ScenarioCommand::Write(node, value) => cluster.write(node.0, *value)?,
            ScenarioCommand::Read(node) => cluster.read(node.0)?,
            ScenarioCommand::Crash(node) => cluster.crash(node.0),
            ScenarioCommand::Restart(node) => cluster.restart(node.0)?,
            ScenarioCommand::Wipe(node) => cluster.wipe(node.0),
            ScenarioCommand::Leave(node) => cluster.leave(node.0)?,
            ScenarioCommand::Drain(node) => cluster.drain(node.0),
            ScenarioCommand::Compact(node) => cluster.compact(node.0)?,
            ScenarioCommand::Elect(node) => cluster.elect(node.0)?,
            ScenarioCommand::Partition(node, others) => {
                cluster.partition(node.0, &others.iter().map(|other| other.0).collect::<Vec<_>>());
            }
            ScenarioCommand::Heal => cluster.heal(),
        }
        Ok(cluster.take_transcript())
    }
}

/// Runs the cluster for `span`. Fails if `stop_text` is given and no line contains it.
fn run(cluster: &mut ScriptedCluster, span: Duration, stop_text: Option<&str>) -> Result<(), Violation> {
    match (cluster.wait(span, stop_text)?, stop_text) {
        (false, Some(text)) => {
            Err(Violation(format!("no line contains {text:?}:\n{}", cluster.take_transcript())))
        }
        _ => Ok(()),
    }
}

impl goldenscript::Runner for ScenarioRunner {
    type Command = ScenarioCommand;

    fn run(
        &mut self,
        command: &ScenarioCommand,
        _: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        self.execute(command).map_err(|violation| violation.0.into())
    }
}

#[test]
fn handover_scenarios() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let mut paths: Vec<_> = directory.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    paths.sort();
    assert!(!paths.is_empty(), "no scenarios in {}", directory.display());
    for path in paths {
        println!("{}", path.display());
        goldenscript::run(&mut ScenarioRunner::default(), &path).unwrap_or_else(|error| panic!("{error}"));
    }
}
