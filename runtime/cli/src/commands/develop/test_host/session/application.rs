//! The sessions of a test: one for a single workload, and one for each workload of an application. The latter
//! share a clock, and exchange messages.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use shardloom_protocol::environment::relative_name;
use shardloom_protocol::grant::Grant;

use super::super::codec::{LineBuilder, LineReader};
use super::super::project::ProjectWorkload;
use super::{TestSession, reply_line};

/// The index of the single workload.
const SINGLE: usize = 0;

pub(in super::super) struct TestSessions {
    single: TestSession,
    /// The application's workloads that run in the test. Indexes are never reused, so that a test cannot
    /// mistake a replaced application for the current one.
    members: BTreeMap<usize, TestSession>,
    last_index: usize,
    selected: usize,
}

impl TestSessions {
    pub(in super::super) fn new(project: Option<ProjectWorkload>) -> TestSessions {
        let single = TestSession::new(project);
        TestSessions { single, members: BTreeMap::new(), last_index: SINGLE, selected: SINGLE }
    }

    /// Handles a request line and returns the reply line.
    pub(in super::super) fn handle_line(&mut self, line: &str) -> String {
        let (command, args) = LineReader::parse(line);
        reply_line(self.execute(command, args))
    }

    fn execute(&mut self, command: &str, mut args: LineReader<'_>) -> anyhow::Result<LineBuilder> {
        match command {
            "application" => self.load(args.optional()?, args.optional()?),
            "select" => args.next().map(|index| self.selected = index).map(|()| LineBuilder::ok()),
            "mock" => {
                self.members.remove(&self.selected).map(|_| LineBuilder::ok()).context("no such workload")
            }
            "route" => self.route(&args.next::<String>()?),
            "next-call" => self.begin_next_call(args.next()?),
            _ => {
                let reply = self.session()?.execute(command, args);
                if command == "end" {
                    self.transfer_messages()?;
                }
                reply
            }
        }
    }

    fn session(&mut self) -> anyhow::Result<&mut TestSession> {
        if self.selected == SINGLE {
            return Ok(&mut self.single);
        }
        self.members
            .get_mut(&self.selected)
            .context("a later world.application() has replaced this application")
    }

    fn load(
        &mut self,
        directory: Option<PathBuf>,
        environment: Option<String>,
    ) -> anyhow::Result<LineBuilder> {
        let directory = directory.unwrap_or_else(|| PathBuf::from("."));
        let workloads = ProjectWorkload::application(&directory, environment.as_deref())?;
        let gateway = workloads.first().context("the application has no gateway")?;
        let mut reply = LineBuilder::ok();
        for (offset, ProjectWorkload { name, spec, directory }) in workloads.iter().enumerate() {
            let name = if offset == 0 { relative_name(name, name) } else { gateway.names().code_name(name) };
            reply = reply.text(self.last_index + 1 + offset).text(name).text(directory.display());
            reply = reply.optional(spec.timeout_ms).optional(spec.hosts.iter().next());
        }
        self.members.clear();
        for workload in workloads {
            self.last_index += 1;
            let session =
                TestSession { sql: self.single.sql.share_engine(), ..TestSession::new(Some(workload)) };
            self.members.insert(self.last_index, session);
        }
        Ok(reply)
    }

    fn workloads(&self) -> impl Iterator<Item = (usize, &ProjectWorkload)> {
        self.members.iter().filter_map(|(index, session)| Some((*index, session.project.as_ref()?)))
    }

    /// Returns the member that `sender` calls `name`, and the name that it has for `sender`.
    fn receiver(&self, sender: &ProjectWorkload, name: &str) -> Option<(usize, String)> {
        let full_name = sender.names().resolve(name).ok()?;
        let (index, receiver) = self.workloads().find(|(_, workload)| workload.name == full_name)?;
        let sender_name = match sender.spec.is_gateway() {
            true => relative_name(&receiver.name, &sender.name),
            false => receiver.names().code_name(&sender.name),
        };
        (!receiver.spec.is_gateway()).then(|| (index, sender_name.into_owned()))
    }

    fn route(&self, name: &str) -> anyhow::Result<LineBuilder> {
        let sender = self.members.get(&self.selected).and_then(|session| session.project.as_ref());
        let sender = sender.context("select a workload of the application first")?;
        let grant = sender.names().resolve(name).map(|name| Grant::Invoke { workload: name.into_owned() });
        let is_invokable = grant.is_ok_and(|grant| sender.spec.grants.contains(&grant));
        let (index, sender_name) = self.receiver(sender, name).unzip();
        Ok(LineBuilder::ok().optional(index).text(sender_name.unwrap_or_default()).text(is_invokable))
    }

    /// Moves the selected workload's messages to the inboxes of the other members.
    fn transfer_messages(&mut self) -> anyhow::Result<()> {
        let Some(mut session) = self.members.remove(&self.selected) else { return Ok(()) };
        let messages = session.host.take_outgoing(|name| self.receiver(session.project.as_ref()?, name));
        self.members.insert(self.selected, session);
        for ((index, sender), message) in messages {
            self.members.get_mut(&index).context("no such workload")?.host.receive(&sender, message)?;
        }
        Ok(())
    }

    /// Starts the call of a pending message or, if there is none, of the next timer that is due by
    /// `deadline`.
    fn begin_next_call(&mut self, deadline: u64) -> anyhow::Result<LineBuilder> {
        ensure!(self.members.values().all(|session| session.call.is_none()), "a call is in progress");
        let mut now = self.session()?.host.now();
        loop {
            for is_timer in [false, true] {
                for (index, session) in &mut self.members {
                    let call =
                        if is_timer { session.host.next_timer(now) } else { session.host.next_message() };
                    if let Some(call) = call? {
                        let reply = LineBuilder::ok().text(index).text(now);
                        return Ok(session.begin_timer_or_message_call(Some(call), reply));
                    }
                }
            }
            if now >= deadline {
                return Ok(LineBuilder::ok());
            }
            now = self
                .members
                .values()
                .map(|session| session.host.next_due(deadline))
                .min()
                .unwrap_or(deadline);
            for session in self.members.values_mut() {
                session.host.advance_to(now);
            }
        }
    }
}
