//! Handles a test's commands, which start and end calls, advance time and deliver messages.

use anyhow::{Context, bail};
use shardloom_objects::key_layout::split_bucket_and_key;
use shardloom_objects::limits::{Rejection, WriteLimits};
use shardloom_objects::messages::SentMessage;
use shardloom_objects::object::KEY_BYTES_MAX;
use shardloom_objects::queries::{self, InvocationKind};
use shardloom_objects::test_host::{PendingMessage, TestCall, TestHost};
use shardloom_protocol::live::{FeedEntry, FeedEvent, ObjectName, QuerySource};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::timers::RunOutcome;

use super::ProjectWorkload;
use super::codec::{LineBuilder, LineReader};
use super::crypto::execute_crypto;
use super::imports::{execute_import, rejection_reply};

/// The workload's name outside of a project.
const NAME_DEFAULT: &str = "test";

/// The simulated host and the progress of the test that drives it.
pub(super) struct TestSession {
    project: Option<ProjectWorkload>,
    host: TestHost,
    /// The workload's name, which a test can override.
    name: String,
    call: Option<TestCall>,
    /// The kind of the current call: a regular call or a query.
    invocation_kind: InvocationKind,
    /// The suspended call that sent the current query.
    parent_call: Option<TestCall>,
    /// Notifications sent to subscribers, as key, kind and event.
    notifications: Vec<(String, &'static str, FeedEvent)>,
    /// Key and method of the last call.
    key: String,
    method: String,
}

impl TestSession {
    pub(super) fn new(project: Option<ProjectWorkload>) -> TestSession {
        let spec = project.as_ref().map(|project| &project.spec);
        let scope = spec.map(|spec| spec.state_scope).unwrap_or_default();
        let host = TestHost::new(scope, write_limits(spec));
        let name = project.as_ref().map_or(NAME_DEFAULT, |project| &project.name).to_owned();
        let (key, method, invocation_kind, notifications) = Default::default();
        TestSession {
            project,
            host,
            name,
            call: None,
            invocation_kind,
            parent_call: None,
            notifications,
            key,
            method,
        }
    }

    /// Handles a request line and returns the reply line.
    pub(super) fn handle_line(&mut self, line: &str) -> String {
        let (command, args) = LineReader::parse(line);
        let reply =
            self.execute(command, args).unwrap_or_else(|error| match error.downcast_ref::<Rejection>() {
                Some(rejection) => rejection_reply(rejection),
                None => LineBuilder::new("error").text(format!("{error:#}")),
            });
        reply.into_line()
    }

    fn spec(&self) -> Option<&WorkloadSpec> {
        self.project.as_ref().map(|project| &project.spec)
    }

    fn execute(&mut self, command: &str, mut args: LineReader<'_>) -> anyhow::Result<LineBuilder> {
        let reply = LineBuilder::ok();
        match command {
            "reset" => {
                *self = TestSession::new(self.project.take());
                let config = self.spec().into_iter().flat_map(|spec| &spec.config);
                Ok(config.fold(reply.text(&self.name), |reply, (name, value)| reply.text(name).text(value)))
            }
            "crypto" => execute_crypto(&mut args),
            "now" => Ok(reply.text(self.host.now())),
            "name" => args.next().map(|name| self.name = name).map(|()| reply),
            "bounds" => self.set_write_limits(args).map(|()| reply),
            "begin" => self.begin(&args.next::<String>()?, args.next()?).map(|()| reply),
            "question" => {
                self.begin(&args.next::<String>()?, args.next()?)?;
                self.invocation_kind = InvocationKind::ClientQuery;
                Ok(reply)
            }
            "end" => self.end(&args.next::<String>()?),
            "ask" => self.begin_query(args),
            "publish" | "publish-binary" | "hint" | "hint-binary" | "recheck" => {
                self.notify(command, args).map(|()| reply)
            }
            "told" => Ok(self.notifications.drain(..).fold(reply, |reply, (key, kind, event)| {
                reply.text(key).text(kind).text(event.topic).bytes(event.data)
            })),
            "next-timer" => {
                self.expect_no_call()?;
                let call = self.host.next_timer(args.next()?)?;
                Ok(self.begin_timer_or_message_call(call))
            }
            "try-messages-again" => {
                self.host.retry_messages();
                Ok(reply)
            }
            "next-message" => {
                self.expect_no_call()?;
                let call = self.host.next_message()?;
                Ok(self.begin_timer_or_message_call(call))
            }
            "messages" => Ok(self.host.messages()?.into_iter().fold(
                reply,
                |reply, PendingMessage { workload, sent }| {
                    let workload = workload.as_deref().unwrap_or(&self.name);
                    reply.text(workload).text(sent.to).text(sent.method).bytes(sent.body).text(sent.from)
                },
            )),
            "values" => {
                let values = self.host.values(&self.key)?;
                let values =
                    values.iter().filter_map(|(row, value)| Some((split_bucket_and_key(row)?, value)));
                Ok(values.fold(reply, |reply, ((bucket, key), value)| {
                    reply.optional_bytes(bucket).bytes(key).bytes(value)
                }))
            }
            "send" => self.send(args).map(|()| reply),
            _ => self.import(command, args),
        }
    }

    /// Applies the test's write limits, or the project's if the test gives none.
    fn set_write_limits(&mut self, mut args: LineReader<'_>) -> anyhow::Result<()> {
        self.host.limits = match args.optional()? {
            Some(key_bytes) => WriteLimits {
                key_bytes,
                value_bytes: args.next()?,
                changes: args.next()?,
                batch_bytes: args.next()?,
                state_bytes: args.next()?,
                ..write_limits(self.spec())
            },
            None => write_limits(self.spec()),
        };
        Ok(())
    }

    fn expect_no_call(&self) -> anyhow::Result<()> {
        match &self.call {
            Some(call) => bail!("cannot start a call while a call to {:?} is in progress", call.key),
            None => Ok(()),
        }
    }

    fn begin(&mut self, key: &str, method: String) -> anyhow::Result<()> {
        self.expect_no_call()?;
        let is_object = self.spec().is_some_and(|spec| spec.state_scope == StateScope::Object);
        if is_object && (key.len() > KEY_BYTES_MAX || key.contains('\0')) {
            bail!("an object key must be at most {KEY_BYTES_MAX} bytes and must not contain a zero byte");
        }
        self.call = Some(self.host.start_call(key)?);
        if self.spec().is_some_and(|spec| spec.read_only.contains(&method)) {
            self.invocation_kind = InvocationKind::ClientQuery;
        }
        (self.key, self.method) = (key.to_owned(), method);
        Ok(())
    }

    /// Starts the call of a timer or message, if there is one, and describes it in the reply.
    fn begin_timer_or_message_call(&mut self, call: Option<TestCall>) -> LineBuilder {
        let Some((key, (method, body, sender))) =
            call.as_ref().and_then(|call| Some((&call.key, call.request()?)))
        else {
            return LineBuilder::ok();
        };
        let reply = LineBuilder::ok().text(key).text(method).bytes(body).text(sender);
        (self.key, self.method) = (key.clone(), String::new());
        self.call = call;
        reply
    }

    fn end(&mut self, outcome: &str) -> anyhow::Result<LineBuilder> {
        let call = self.call.take().context("no call is in progress")?;
        let invocation_kind = std::mem::take(&mut self.invocation_kind);
        self.call = self.parent_call.take();
        let run = match outcome {
            "done" => RunOutcome::Done,
            "refused" => RunOutcome::Rejected,
            "failed" => RunOutcome::Failed,
            // The exception propagates to the test, and the state is unchanged.
            "raised" => return Ok(LineBuilder::ok()),
            other => bail!("unknown call outcome {other:?}"),
        };
        let (method, writes) = (&self.method, run == RunOutcome::Done && !call.transaction.is_empty());
        let is_read_only = self.spec().is_some_and(|spec| spec.read_only.contains(method));
        match invocation_kind {
            InvocationKind::Call => self.finish_call(call, run)?,
            _ if !writes => {}
            InvocationKind::ObjectQuery => {
                return Ok(LineBuilder::new("failed").text("the query tried to write"));
            }
            InvocationKind::ClientQuery if is_read_only => {
                bail!("{method:?} tried to write, but is listed under read_only in shardloom.toml")
            }
            InvocationKind::ClientQuery => bail!("{method:?} tried to write, but was called as a query"),
        }
        Ok(LineBuilder::ok())
    }

    fn finish_call(&mut self, call: TestCall, run: RunOutcome) -> anyhow::Result<()> {
        let key = call.key.clone();
        for entry in self.host.finish_call(call, run, &self.name)? {
            match entry {
                FeedEntry::Event(event) => {
                    let kind = if event.is_binary { "binary-event" } else { "event" };
                    self.notifications.push((key.clone(), kind, event));
                }
                FeedEntry::Recheck(topic) => {
                    self.notifications.push((key.clone(), "recheck", FeedEvent::text(&topic, "")));
                }
                FeedEntry::Closed(_) => {}
            }
        }
        Ok(())
    }

    /// Starts a query nested in the current call, and replies with the sender. Replies with no value if the
    /// test must answer the query itself.
    fn begin_query(&mut self, mut args: LineReader<'_>) -> anyhow::Result<LineBuilder> {
        let sender_key =
            self.call.as_ref().context("cannot send a query: no call is in progress")?.key.clone();
        let (target_workload, key) = (args.optional::<String>()?, args.next::<String>()?);
        self.invocation_kind.check_allowed("ask")?;
        queries::check(&key, &args.next::<String>()?, &args.bytes()?)?;
        let own_name = self.name.clone();
        if let Some(target_workload) = target_workload.filter(|target_workload| *target_workload != own_name)
        {
            let is_granted =
                |spec: &WorkloadSpec| spec.grants.iter().any(|grant| grant.allows_queries(&target_workload));
            if !self.spec().is_none_or(is_granted) {
                let message = format!(
                    "{own_name} is not allowed to query {target_workload:?}: add \"ask:{target_workload}\" to grants in shardloom.toml"
                );
                return Err(Rejection::NotGranted(message).into());
            }
            return Ok(LineBuilder::ok());
        }
        self.parent_call = self.call.replace(self.host.start_call(&key)?);
        self.invocation_kind = InvocationKind::ObjectQuery;
        Ok(LineBuilder::ok().optional(queries::sender(&QuerySource::Object(ObjectName {
            workload: own_name,
            key: sender_key,
        }))))
    }

    fn notify(&mut self, command: &str, mut args: LineReader<'_>) -> anyhow::Result<()> {
        let TestCall { key, transaction, .. } =
            self.call.as_mut().context("cannot notify subscribers: no call is in progress")?;
        let operation = command.trim_end_matches("-binary");
        self.invocation_kind.check_allowed(operation)?;
        let topic: String = args.next()?;
        let event = match operation == command {
            true => FeedEvent::text(&topic, args.optional::<String>()?.unwrap_or_default()),
            false => FeedEvent::binary(&topic, args.bytes()?),
        };
        match operation {
            "publish" => transaction.publish(key, FeedEntry::Event(event))?,
            "recheck" => transaction.publish(key, FeedEntry::Recheck(topic))?,
            _ => {
                transaction.check_ephemeral_event(key, &event)?;
                let kind = if event.is_binary { "binary-hint" } else { "hint" };
                self.notifications.push((key.clone(), kind, event));
            }
        }
        Ok(())
    }

    fn send(&mut self, mut args: LineReader<'_>) -> anyhow::Result<()> {
        let (own_name, target_workload) = (&self.name, args.optional::<String>()?);
        let target_workload = target_workload.as_ref().unwrap_or(own_name);
        let is_granted =
            |spec: &WorkloadSpec| spec.grants.iter().any(|grant| grant.allows_messages(target_workload));
        let known = match target_workload == own_name || self.spec().is_none_or(is_granted) {
            true => Ok(0),
            false => Err(format!(
                "{own_name} is not allowed to send to {target_workload:?}: add \"call:{target_workload}\" to grants in shardloom.toml"
            )),
        };
        let call = self.call.as_mut().context("cannot send a message: no call is in progress")?;
        let (key, method, body) = (args.next()?, args.next()?, args.bytes()?.into());
        let sent_message = SentMessage { from: call.key.clone(), to: key, method, body, known: 0 };
        Ok(call.transaction.send(target_workload, sent_message, known)??)
    }

    /// Executes an import. Outside of a call, the test reads and writes the values of the key that it called
    /// last.
    fn import(&mut self, command: &str, args: LineReader<'_>) -> anyhow::Result<LineBuilder> {
        let now = self.host.now();
        if let Some(call) = &mut self.call {
            return execute_import(command, args, call, now);
        }
        if command.ends_with("-timer") {
            bail!("cannot change a timer: no call is in progress");
        }
        if command == "erase" {
            bail!("cannot erase an object: no call is in progress");
        }
        let mut call = self.host.start_call(&self.key)?;
        let reply = execute_import(command, args, &mut call, now)?;
        self.host.finish_call(call, RunOutcome::Done, &self.name)?;
        Ok(reply)
    }
}

fn write_limits(spec: Option<&WorkloadSpec>) -> WriteLimits {
    spec.map(|spec| WriteLimits::from_workload(&spec.limits)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use shardloom_protocol::digest::Digest;

    use super::*;

    /// Runs a script of unencoded request lines in a project, and checks each reply.
    fn check(change: impl FnOnce(&mut WorkloadSpec), script: &[(&str, &str)]) {
        let mut spec = WorkloadSpec { state_scope: StateScope::Object, ..WorkloadSpec::new(Digest([0; 32])) };
        change(&mut spec);
        let mut session = TestSession::new(Some(ProjectWorkload { name: "shop".into(), spec }));
        for (line, expected) in script {
            let mut words = line.split(' ');
            let first = LineBuilder::new(words.next().unwrap());
            let request =
                words.fold(first, |reply, word| reply.optional(Some(word).filter(|word| *word != "-")));
            let response = session.handle_line(request.into_line().trim_end());
            let (word, mut values) = LineReader::parse(response.trim_end());
            let values = (0..response.matches(' ').count())
                .map(|_| values.optional().unwrap().unwrap_or("-".to_owned()));
            let response = std::iter::once(word.to_owned()).chain(values).collect::<Vec<_>>().join(" ");
            assert_eq!(response, *expected, "{line}");
        }
    }

    #[test]
    fn state_is_per_key_and_transactional() {
        check(
            |_| (),
            &[
                ("begin ada add", "ok"),
                ("set - total 1", "ok"),
                ("end done", "ok"),
                ("begin bob add", "ok"),
                ("get - total", "ok -"),
                ("set - total 7", "ok"),
                ("end refused", "ok"),
                ("values", "ok"),
                ("begin ada get", "ok"),
                ("get - total", "ok 1"),
            ],
        );
    }

    #[test]
    fn erase_commits_despite_full_state() {
        check(
            |_| (),
            &[
                ("begin ada add", "ok"),
                ("set - total 1", "ok"),
                ("set-timer tea after 5000 drink hot", "ok"),
                ("end done", "ok"),
                ("bounds 512 512 10 4096 1", "ok"),
                ("begin ada leave", "ok"),
                ("erase", "ok"),
                ("end failed", "ok"),
                ("begin ada leave", "ok"),
                ("get - total", "ok 1"),
                ("erase", "ok"),
                ("end done", "ok"),
                ("next-timer 1893456009000", "ok"),
                ("values", "ok"),
            ],
        );
    }

    #[test]
    fn timer_fires_and_retries() {
        check(
            |_| (),
            &[
                ("begin ada plan", "ok"),
                ("set-timer tea after 5000 drink hot", "ok"),
                ("set-for - cup full 5500", "ok"),
                ("end done", "ok"),
                ("next-timer 1893456004999", "ok"),
                ("next-timer 1893456009000", "ok ada drink hot timer tea"),
                ("get - cup", "ok full"),
                ("end failed", "ok"),
                ("next-timer 1893456009000", "ok ada drink hot timer tea"),
                ("now", "ok 1893456006000"),
                ("get - cup", "ok -"),
                ("end done", "ok"),
                ("next-timer 1893456009000", "ok"),
            ],
        );
    }

    #[test]
    fn failed_message_blocks_only_its_key() {
        check(
            |spec| spec.grants.push("call:billing".parse().unwrap()),
            &[
                ("begin ada pay", "ok"),
                ("send - bob take 1", "ok"),
                ("send billing ada note 2", "ok"),
                ("send - bob take 3", "ok"),
                ("send - eve take 4", "ok"),
                ("end done", "ok"),
                ("next-message", "ok bob take 1 message shop ada"),
                ("end failed", "ok"),
                ("next-message", "ok eve take 4 message shop ada"),
                ("end done", "ok"),
                ("next-message", "ok"),
                ("messages", "ok shop bob take 1 ada billing ada note 2 ada shop bob take 3 ada"),
                ("try-messages-again", "ok"),
                ("next-message", "ok bob take 1 message shop ada"),
            ],
        );
    }

    #[test]
    fn nested_queries_and_committed_events() {
        check(
            |spec| spec.grants = ["ask:stock".parse().unwrap()].into(),
            &[
                ("begin ada add", "ok"),
                ("set - n 1", "ok"),
                ("publish added 1", "ok"),
                ("hint soon 1", "ok"),
                ("ask stock k get x", "ok"),
                (
                    "ask bank k get x",
                    "refused shop is not allowed to query \"bank\": add \"ask:bank\" to grants in \
                     shardloom.toml",
                ),
                ("ask - ada get x", "ok question shop ada"),
                ("get - n", "ok -"),
                ("publish added 2", "refused `publish` is not allowed in a query"),
                ("set - n 2", "ok"),
                ("end done", "failed the query tried to write"),
                ("end done", "ok"),
                ("begin ada add", "ok"),
                ("publish added 3", "ok"),
                ("end refused", "ok"),
                ("told", "ok ada hint soon 1 ada event added 1"),
                ("get - n", "ok 1"),
                ("begin ada add", "ok"),
                ("publish-binary added 4", "ok"),
                ("hint-binary soon 4", "ok"),
                ("end done", "ok"),
                ("told", "ok ada binary-hint soon 4 ada binary-event added 4"),
            ],
        );
    }

    #[test]
    fn applies_project_settings() {
        let restrict_spec = |spec: &mut WorkloadSpec| {
            spec.limits.value_bytes = Some(2);
            spec.read_only.insert("get".into());
        };
        let not_granted =
            r#"refused shop is not allowed to send to "mail": add "call:mail" to grants in shardloom.toml"#;
        check(
            restrict_spec,
            &[
                ("begin ada get", "ok"),
                ("set - k abc", "too-large the value has 3 bytes; value_bytes allows 2"),
                ("send mail ada note 2", not_granted),
                ("set - k ab", "ok"),
                (
                    "end done",
                    r#"error "get" tried to write, but is listed under read_only in shardloom.toml"#,
                ),
                ("values", "ok"),
            ],
        );
    }
}
