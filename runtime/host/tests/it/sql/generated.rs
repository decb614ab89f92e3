//! Random statements, rollbacks, traps and discards by several objects, checked against a model.

use shardloom_harness::random::Random;
use shardloom_harness::sql::model::{Ending, ModelCall, ObjectModel, SCHEMA};
use shardloom_host::InvocationKind;

use super::runner::SqlRunner;

const OBJECTS: usize = 4;
const CALLS: usize = 600;

/// `SHARDLOOM_RUNS` sets the number of seeds, and `SHARDLOOM_SEED` the first one.
#[tokio::test]
async fn objects_on_one_instance_match_their_models() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first_seed = setting("SHARDLOOM_SEED", 0);
    for seed in first_seed..first_seed + setting("SHARDLOOM_RUNS", 1) {
        let (mut runner, mut random) = (SqlRunner::new(&[SCHEMA]).await, Random::new(seed, 0));
        let (mut models, mut object) = (vec![ObjectModel::default(); OBJECTS], 0);
        for number in 0..CALLS {
            // Consecutive calls to one object reuse its connection.
            if random.percent(40) {
                object = random.below(OBJECTS);
            }
            let call = models[object].random_call(&format!("object-{object}#{number}"), &mut random);
            let result = run(&mut runner, object, &call).await;
            result.unwrap_or_else(|error| panic!("seed {seed}, call {number}: {error}"));
            models[object] = call.after;
        }
        runner.restart();
        for (object, model) in models.iter().enumerate() {
            let result = run(&mut runner, object, &model.full_check()).await;
            result.unwrap_or_else(|error| panic!("seed {seed}, final check: {error}"));
        }
    }
}

async fn run(runner: &mut SqlRunner, object: usize, call: &ModelCall) -> Result<(), String> {
    let purpose =
        if call.ending == Ending::Query { InvocationKind::ClientQuery } else { InvocationKind::Call };
    match (runner.invoke(&format!("object-{object}"), purpose, &call.body()).await, call.ending.error_text())
    {
        (Ok(reply), None) => call.check_reply(&reply.body),
        (Err(error), Some(text)) if error.to_string().contains(text) => Ok(()),
        (result, _) => Err(format!("{} ended with {:?}", call.body(), result.map(drop))),
    }
}
