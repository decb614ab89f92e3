//! The commands, grouped by topic.

mod access;
mod calls;
pub(crate) mod cluster;
mod completion;
pub(crate) mod data;
pub(crate) mod deployment;
mod develop;
mod durable_objects;
mod monitor;
mod objects;
mod placement;
mod workflow;

use clap::Subcommand;

use crate::global::Global;

/// A command of a cluster's users and operators.
#[derive(Subcommand)]
pub enum Command {
    New(develop::new::New),
    Build(develop::build::Build),
    Sdk(develop::sdk::Sdk),
    // The test kits in projects that 0.2.0 created run this command as `world`.
    #[command(alias = "world")]
    TestHost(develop::test_host::TestHostCommand),
    Deploy(Box<deployment::deploy::Deploy>),
    Releases(deployment::releases::Releases),
    Promote(deployment::promote::Promote),
    Rollback(deployment::rollback::Rollback),
    Undeploy(deployment::undeploy::Undeploy),
    Call(calls::call::Call),
    Send(calls::send::SendMessage),
    Bench(calls::bench::Bench),
    Status(monitor::status::Status),
    Nodes(monitor::nodes::Nodes),
    Shards(placement::shards::Shards),
    Top(placement::top::Top),
    Why(placement::why::Why),
    Endpoints(monitor::endpoints::Endpoints),
    Workloads(deployment::workloads::Workloads),
    Objects(objects::list::Objects),
    State(objects::state::State),
    Sql(Box<objects::sql::Sql>),
    Migrate(objects::rollout::Migrate),
    History(objects::history::History),
    Query(calls::query::Query),
    Workflow(workflow::Workflow),
    Erase(objects::erase::Erase),
    ToObjects(data::to_objects::ToObjects),
    Timers(objects::timers::Timers),
    Messages(objects::messages::Messages),
    Pause(objects::timers::Pause),
    Resume(objects::timers::Resume),
    Fence(data::fence::Fence),
    Unfence(data::fence::Unfence),
    Inspect(develop::inspect::Inspect),
    Logs(monitor::logs::Logs),
    Events(monitor::events::Events),
    Audit(monitor::audit::Audit),
    Weigher(placement::weigher::Weigher),
    ShardFunction(placement::shard_function::ShardFunction),
    Pools(placement::pools::Pools),
    Pool(placement::pools::Pool),
    PoolFunction(placement::pool_function::PoolFunction),
    Reshard(placement::reshard::Reshard),

    Plan(placement::plan::Plan),
    Rebalance(placement::rebalance::Rebalance),
    Settings(cluster::settings::Settings),
    Secrets(deployment::secrets::Secrets),
    StepDown(cluster::step_down::StepDown),
    Certificates(access::certificates::Certificates),
    Token(access::token::Token),
    Backup(data::backup::Backup),
    Backups(data::backups::Backups),
    Restore(data::restore::Restore),
    Operations(data::operations::Operations),
    Login(access::login::Login),
    Completion(completion::Completion),
}

impl Command {
    /// Runs the command. An error means that it failed or only partly completed, and tells the user what to
    /// do.
    pub fn run(self, global: &Global) -> anyhow::Result<()> {
        match self {
            Command::New(new) => new.run(global),
            Command::Build(build) => build.run(global),
            Command::Sdk(sdk) => sdk.run(global),
            Command::TestHost(host) => host.run(),
            Command::Deploy(deploy) => deploy.run(global),
            Command::Releases(releases) => releases.run(global),
            Command::Promote(promote) => promote.run(global),
            Command::Rollback(rollback) => rollback.run(global),
            Command::Undeploy(undeploy) => undeploy.run(global),
            Command::Call(call) => call.run(global),
            Command::Send(send) => send.run(global),
            Command::Bench(bench) => bench.run(global),
            Command::Status(status) => status.run(global),
            Command::Nodes(nodes) => nodes.run(global),
            Command::Shards(shards) => shards.run(global),
            Command::Top(top) => top.run(global),
            Command::Why(why) => why.run(global),
            Command::Endpoints(endpoints) => endpoints.run(global),
            Command::Workloads(workloads) => workloads.run(global),
            Command::Objects(objects) => objects.run(global),
            Command::State(state) => state.run(global),
            Command::Sql(sql) => sql.run(global),
            Command::Migrate(migrate) => migrate.run(global),
            Command::History(history) => history.run(global),
            Command::Query(query) => query.run(global),
            Command::Workflow(workflow) => workflow.run(global),
            Command::Erase(erase) => erase.run(global),
            Command::ToObjects(to_objects) => to_objects.run(global),
            Command::Timers(timers) => timers.run(global),
            Command::Messages(messages) => messages.run(global),
            Command::Pause(pause) => pause.run(global),
            Command::Resume(resume) => resume.run(global),
            Command::Fence(fence) => fence.run(global),
            Command::Unfence(unfence) => unfence.run(global),
            Command::Inspect(inspect) => inspect.run(global),
            Command::Logs(logs) => logs.run(global),
            Command::Events(events) => events.run(global),
            Command::Audit(audit) => audit.run(global),
            Command::Weigher(weigher) => weigher.run(global),
            Command::ShardFunction(function) => function.run(global),
            Command::Pools(pools) => pools.run(global),
            Command::Pool(pool) => pool.run(global),
            Command::PoolFunction(function) => function.run(global),
            Command::Reshard(reshard) => reshard.run(global),

            Command::Plan(plan) => plan.run(global),
            Command::Rebalance(rebalance) => rebalance.run(global),
            Command::Settings(settings) => settings.run(global),
            Command::Secrets(secrets) => secrets.run(global),
            Command::StepDown(step_down) => step_down.run(global),
            Command::Certificates(certificates) => certificates.run(global),
            Command::Token(token) => token.run(global),
            Command::Backup(backup) => backup.run(global),
            Command::Backups(backups) => backups.run(global),
            Command::Restore(restore) => restore.run(global),
            Command::Operations(operations) => operations.run(global),
            Command::Login(login) => login.run(global),
            Command::Completion(completion) => completion.run(global),
        }
    }
}
