//! Handles a test's commands, which start and end calls, advance time and deliver messages.

mod application;
#[cfg(test)]
mod tests;

use anyhow::{Context, bail};
use shardloom_host::{DeclaredSettings, Limits};
use shardloom_objects::key_layout::split_bucket_and_key;
use shardloom_objects::limits::{Rejection, WriteLimits};
use shardloom_objects::messages::SentMessage;
use shardloom_objects::object::KEY_BYTES_MAX;
use shardloom_objects::queries::{self, InvocationKind};
use shardloom_objects::test_host::{PendingMessage, TestCall, TestHost};
use shardloom_protocol::grant::Grant;
use shardloom_protocol::live::{FeedEntry, FeedEvent, ObjectName, QuerySource};
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::timers::RunOutcome;

use super::codec::{LineBuilder, LineReader};
use super::crypto::execute_crypto;
use super::imports::{execute_import, rejection_reply};
use super::intl::execute_intl;
use super::project::ProjectWorkload;
use super::sockets::{TestSockets, change_sockets};
use super::sql::{SqlContext, TestSql};
pub(super) use application::TestSessions;

/// The workload's name outside of a project.
const NAME_DEFAULT: &str = "test";

/// The simulated host and the progress of the test that drives it.
struct TestSession {
    project: Option<ProjectWorkload>,
    /// The project's spec, with the settings that the class has declared.
    spec: WorkloadSpec,
    host: TestHost,
    sockets: TestSockets,
    sql: TestSql,
    /// The name that the workload's code has for it, which a test can override.
    name: String,
    call: Option<TestCall>,
    /// The kind of the current call: a regular call or a query.
    invocation_kind: InvocationKind,
    /// The suspended call that sent the current query, and its kind.
    parent_call: Option<(TestCall, InvocationKind)>,
    /// Notifications sent to subscribers, as key, kind and event.
    notifications: Vec<(String, &'static str, FeedEvent)>,
    /// Key and method of the last call.
    key: String,
    method: String,
}

impl TestSession {
    fn new(project: Option<ProjectWorkload>) -> TestSession {
        let spec = project.as_ref().map(|project| project.spec.clone()).unwrap_or_default();
        let host = TestHost::new(spec.state_scope, WriteLimits::from_workload(&spec.limits));
        let name = project.as_ref().map_or(NAME_DEFAULT, |project| project.names().own_name()).to_owned();
        let (key, method, invocation_kind, notifications) = Default::default();
        TestSession {
            project,
            spec,
            host,
            sockets: TestSockets::default(),
            sql: TestSql::default(),
            name,
            call: None,
            invocation_kind,
            parent_call: None,
            notifications,
            key,
            method,
        }
    }

    /// Checks that the project grants access to the workload that its code calls `name`. Outside of a
    /// project, everything is granted.
    fn check_grant(&self, grant: fn(String) -> Grant, action: &str, name: &str) -> Result<(), String> {
        let Some(project) = &self.project else { return Ok(()) };
        let full_name = project.names().resolve(name).map_err(|error| error.to_string())?;
        if self.spec.grants.contains(&grant(full_name.into_owned())) {
            return Ok(());
        }
        let (own_name, grant) = (&self.name, grant(name.to_owned()));
        Err(format!(
            "{own_name} is not allowed to {action} {name:?}: add \"{grant}\" to grants in shardloom.toml"
        ))
    }

    fn execute(&mut self, command: &str, mut args: LineReader<'_>) -> anyhow::Result<LineBuilder> {
        let reply = LineBuilder::ok();
        match command {
            "reset" => {
                let sql = self.sql.share_engine();
                *self = TestSession { sql, ..TestSession::new(self.project.take()) };
                let config = self.spec.config.iter();
                Ok(config.fold(reply.text(&self.name), |reply, (name, value)| reply.text(name).text(value)))
            }
            "intl" => execute_intl(&mut args),
            "crypto" => execute_crypto(&mut args, Limits::from_workload(&self.spec.limits).memory_bytes),
            "now" => Ok(reply.text(self.host.now())),
            "name" => args.next().map(|name| self.name = name).map(|()| reply),
            "bounds" => self.set_write_limits(args).map(|()| reply),
            "begin" => self.begin(&args.next::<String>()?, args.next()?).map(|()| reply),
            "question" => {
                self.begin(&args.next::<String>()?, args.next()?)?;
                self.invocation_kind = InvocationKind::ClientQuery;
                Ok(reply)
            }
            "object-question" => {
                self.begin(&args.next::<String>()?, args.next()?)?;
                self.invocation_kind = InvocationKind::ObjectQuery;
                Ok(reply)
            }
            "grants" => {
                Ok(self.spec.grants.iter().fold(reply.text(self.project.is_some()), LineBuilder::text))
            }
            "declare" => self.declare(&args.bytes()?).map(|()| reply),
            "begin-connect" => self.begin_connect(args),
            "begin-close" => self.begin_close(args),
            "frames" => Ok(self.sockets.take_frames(args.next()?)),
            "socket-send" | "socket-broadcast" | "socket-close" | "socket-attach" => {
                let operation = command.trim_start_matches("socket-");
                self.invocation_kind.check_allowed(operation)?;
                let call = self.call.as_mut().context("cannot change a socket: no call is in progress")?;
                change_sockets(operation, args, call).map(|()| reply)
            }
            "socket-hint" => {
                self.invocation_kind.check_allowed("hint")?;
                let call = self.call.as_ref().context("cannot send a frame: no call is in progress")?;
                self.sockets.send_ephemeral(args, call).map(|()| reply)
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
                Ok(self.begin_timer_or_message_call(call, reply))
            }
            "try-messages-again" => {
                self.host.retry_messages();
                Ok(reply)
            }
            "next-message" => {
                self.expect_no_call()?;
                let call = self.host.next_message()?;
                Ok(self.begin_timer_or_message_call(call, reply))
            }
            "messages" => Ok(self.host.messages()?.into_iter().fold(
                reply,
                |reply, PendingMessage { workload, sent }| {
                    let workload = workload.as_deref().unwrap_or(&self.name);
                    reply.text(workload).text(sent.to).text(sent.method).bytes(sent.body).text(sent.from)
                },
            )),
            "objects" => Ok(self.host.objects().into_iter().fold(reply, |reply, key| reply.text(key))),
            "values" => {
                let values = self.host.values(&self.key)?;
                let values =
                    values.iter().filter_map(|(row, value)| Some((split_bucket_and_key(row)?, value)));
                Ok(values.fold(reply, |reply, ((bucket, key), value)| {
                    reply.optional_bytes(bucket).bytes(key).bytes(value)
                }))
            }
            "send" => self.send(args).map(|()| reply),
            "sql-migrations" => self.sql.set_migrations(args).map(|()| reply),
            "sql-in-transaction" => Ok(reply.text(self.sql.is_in_transaction(self.is_nested()))),
            "sql" => self.execute_sql(args),
            "discard" => {
                // An open SQL transaction is discarded too.
                let _ = self.sql.end_call(self.is_nested());
                self.import(command, args)
            }
            _ => self.import(command, args),
        }
    }

    /// Returns whether the current call is a query of another call.
    fn is_nested(&self) -> bool {
        self.parent_call.is_some()
    }

    /// Runs a statement. Outside of a call, it is a call of its own to the key that the test called last.
    fn execute_sql(&mut self, args: LineReader<'_>) -> anyhow::Result<LineBuilder> {
        let context = SqlContext {
            is_nested: self.is_nested(),
            is_read_only: self.invocation_kind != InvocationKind::Call,
            limits: Limits::from_workload(&self.spec.limits),
            now: self.host.now(),
        };
        if let Some(call) = &mut self.call {
            return self.sql.execute(args, call, &context);
        }
        let mut call = self.host.start_call(&self.key)?;
        let (reply, end) = (self.sql.execute(args, &mut call, &context), self.sql.end_call(false));
        let reply = reply?;
        end?;
        self.host.finish_call(call, RunOutcome::Done, &self.name)?;
        Ok(reply)
    }

    /// Applies the test's write limits, or the project's if the test gives none.
    fn set_write_limits(&mut self, mut args: LineReader<'_>) -> anyhow::Result<()> {
        let project_limits = WriteLimits::from_workload(&self.spec.limits);
        self.host.limits = match args.optional()? {
            Some(key_bytes) => WriteLimits {
                key_bytes,
                value_bytes: args.next()?,
                changes: args.next()?,
                batch_bytes: args.next()?,
                state_bytes: args.next()?,
                ..project_limits
            },
            None => project_limits,
        };
        Ok(())
    }

    fn declare(&mut self, json: &[u8]) -> anyhow::Result<()> {
        let previous_limits = self.spec.limits;
        DeclaredSettings::from_json(json)?.apply(&mut self.spec);
        self.host.scope = self.spec.state_scope;
        // Declaring the same class again must not undo `bounds`.
        if self.spec.limits != previous_limits {
            self.host.limits = WriteLimits::from_workload(&self.spec.limits);
        }
        Ok(())
    }

    fn begin_connect(&mut self, mut args: LineReader<'_>) -> anyhow::Result<LineBuilder> {
        self.begin(&args.next::<String>()?, args.next()?)?;
        let mut call = self.call.take().context("no call is in progress")?;
        let socket = self.sockets.connect(&mut call, &self.method)?;
        self.call = Some(call);
        Ok(LineBuilder::ok().text(socket))
    }

    fn begin_close(&mut self, mut args: LineReader<'_>) -> anyhow::Result<LineBuilder> {
        self.expect_no_call()?;
        let (key, socket): (String, _) = (args.next()?, args.next()?);
        self.sockets.remove(socket);
        let Some(attachment) = self.host.remove_socket(&key, socket)? else { return Ok(LineBuilder::ok()) };
        self.begin(&key, String::new())?;
        Ok(LineBuilder::ok().bytes(attachment))
    }

    fn expect_no_call(&self) -> anyhow::Result<()> {
        match &self.call {
            Some(call) => bail!("cannot start a call while a call to {:?} is in progress", call.key),
            None => Ok(()),
        }
    }

    fn begin(&mut self, key: &str, method: String) -> anyhow::Result<()> {
        self.expect_no_call()?;
        let is_object = self.spec.state_scope == StateScope::Object;
        if is_object && (key.len() > KEY_BYTES_MAX || key.contains('\0')) {
            bail!("an object key must be at most {KEY_BYTES_MAX} bytes and must not contain a zero byte");
        }
        self.call = Some(self.host.start_call(key)?);
        if self.spec.read_only.contains(&method) {
            self.invocation_kind = InvocationKind::ClientQuery;
        }
        (self.key, self.method) = (key.to_owned(), method);
        Ok(())
    }

    /// Starts the call of a timer or message, if there is one, and describes it in the reply.
    fn begin_timer_or_message_call(&mut self, call: Option<TestCall>, reply: LineBuilder) -> LineBuilder {
        let Some((key, (method, body, sender))) =
            call.as_ref().and_then(|call| Some((&call.key, call.request()?)))
        else {
            return reply;
        };
        let reply = reply.text(key).text(method).bytes(body).text(sender);
        (self.key, self.method) = (key.clone(), String::new());
        self.call = call;
        reply
    }

    fn end(&mut self, outcome: &str) -> anyhow::Result<LineBuilder> {
        let call = self.call.take().context("no call is in progress")?;
        let invocation_kind = std::mem::take(&mut self.invocation_kind);
        let sql_end = self.sql.end_call(self.is_nested());
        if let Some((parent_call, parent_kind)) = self.parent_call.take() {
            (self.call, self.invocation_kind) = (Some(parent_call), parent_kind);
        }
        let run = match outcome {
            "done" => sql_end.map(|()| RunOutcome::Done)?,
            "refused" => RunOutcome::Rejected,
            "failed" => RunOutcome::Failed,
            // The exception propagates to the test, and the state is unchanged.
            "raised" => return Ok(LineBuilder::ok()),
            other => bail!("unknown call outcome {other:?}"),
        };
        let (method, writes) = (&self.method, run == RunOutcome::Done && !call.transaction.is_empty());
        let is_read_only = self.spec.read_only.contains(method);
        match invocation_kind {
            InvocationKind::Call => self.finish_call(call, run)?,
            _ if !writes => {}
            InvocationKind::ObjectQuery => {
                return Ok(LineBuilder::new("failed").text("the query tried to write"));
            }
            InvocationKind::ClientQuery if is_read_only => {
                bail!(
                    "{method:?} tried to write, but is listed under read_only in shardloom.toml or declared as a query"
                )
            }
            InvocationKind::ClientQuery | InvocationKind::Preflight => {
                bail!("{method:?} tried to write, but was called as a query")
            }
        }
        Ok(LineBuilder::ok())
    }

    fn finish_call(&mut self, call: TestCall, run: RunOutcome) -> anyhow::Result<()> {
        let key = call.key.clone();
        let entries = self.host.finish_call(call, run, &self.name)?;
        self.sockets.deliver(&self.host, &key, &entries)?;
        for entry in entries {
            match entry {
                FeedEntry::Event(event) => {
                    let kind = if event.is_binary { "binary-event" } else { "event" };
                    self.notifications.push((key.clone(), kind, event));
                }
                FeedEntry::Recheck(topic) => {
                    self.notifications.push((key.clone(), "recheck", FeedEvent::text(&topic, "")));
                }
                FeedEntry::Closed(_)
                | FeedEntry::Connected(_)
                | FeedEntry::Frame(..)
                | FeedEntry::Close(..) => {}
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
        self.invocation_kind.check_may_query()?;
        queries::check(&key, &args.next::<String>()?, &args.bytes()?)?;
        let own_name = self.name.clone();
        if let Some(target_workload) = target_workload.filter(|target_workload| *target_workload != own_name)
        {
            self.check_grant(|workload| Grant::Ask { workload }, "query", &target_workload)
                .map_err(Rejection::NotGranted)?;
            return Ok(LineBuilder::ok());
        }
        self.parent_call = self.call.replace(self.host.start_call(&key)?).zip(Some(self.invocation_kind));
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
        let known = match target_workload == own_name {
            true => Ok(0),
            false => {
                self.check_grant(|workload| Grant::Call { workload }, "send to", target_workload).map(|()| 0)
            }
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

/// Encodes the result of a command.
fn reply_line(result: anyhow::Result<LineBuilder>) -> String {
    let reply = result.unwrap_or_else(|error| match error.downcast_ref::<Rejection>() {
        Some(rejection) => rejection_reply(rejection),
        None => LineBuilder::new("error").text(format!("{error:#}")),
    });
    reply.into_line()
}
