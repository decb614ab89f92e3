//! One instance of the SQLite module, and the functions that it imports. `sqlite/host.h` declares those.

use std::ffi::CStr;
use std::mem::take;

use shardloom_objects::call::ImportResult;
use shardloom_objects::page_file::PageFile;
use shardloom_objects::sql_pages::{PAGE_BYTES, Page};
use shardloom_objects::transaction::Transaction;
use wasmtime::{Caller, Linker, Memory, Store, TypedFunc, format_err};

use super::call_scope::CallScope;
use super::error::{NOMEM, TOOBIG};
use super::results::ResultBuilder;
use super::table_changes::TableChanges;
use super::{ResultSet, SqlEngine, SqlError, SqlResult, SqlValue, Statement};
use crate::clock::Clock;
use crate::cpu_time::TimeLimiter;
use crate::limiter::StoreLimiter;
use crate::limits::Limits;
use crate::slots::{InstanceSlot, instances_max};
use crate::transaction_slot::TransactionSlot;

/// The options of a run. `sqlite/execute.c` has the same constants.
pub(super) const REOPEN: u32 = 1;
pub(super) const NEW_CALL: u32 = 2;
pub(super) const READ_ONLY: u32 = 4;
pub(super) const MIGRATION: u32 = 8;
const HAS_VALUES: u32 = 16;
pub(super) const DUMP: u32 = 32;
pub(super) const DISCARD: u32 = 64;
pub(super) const OPEN_CURSOR: u32 = 128;
pub(super) const READ_CURSOR: u32 = 256;
pub(super) const CLOSE_CURSOR: u32 = 512;

/// The module of the imports.
const HOST: &str = "host";

/// The state of the connection after a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ConnectionState(u32);

impl ConnectionState {
    pub(super) fn is_in_transaction(self) -> bool {
        self.0 & 1 != 0
    }

    /// Returns whether the connection has temporary objects or changed settings.
    pub(super) fn is_customized(self) -> bool {
        self.0 & 2 != 0
    }

    /// Returns whether the run changed rows or dropped a table.
    pub(super) fn may_orphan_rows(self) -> bool {
        self.0 & 4 != 0
    }

    /// Returns whether the run's cursor is open.
    pub(super) fn has_cursor(self) -> bool {
        self.0 & 8 != 0
    }

    /// Returns whether `OPEN_CURSORS_MAX` cursors are open.
    pub(super) fn has_all_cursors(self) -> bool {
        self.0 & 16 != 0
    }
}

/// A run's use of a cursor. The default uses none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CursorRequest {
    pub(super) option: u32,
    pub(super) id: u64,
    pub(super) rows: u32,
}

/// An instance of SQLite, which has one connection.
pub(super) struct Sandbox {
    _slot: InstanceSlot,
    store: Store<SandboxData>,
    execute: TypedFunc<(u32, u32, u32, u64), u32>,
    pub(super) connection: ConnectionState,
}

/// The data in the sandbox's wasmtime store.
pub(super) struct SandboxData {
    memory: Option<Memory>,
    limiter: StoreLimiter,
    time_limiter: TimeLimiter,
    clock: Clock,
    transaction: TransactionSlot,
    file: PageFile,
    /// Whether the file's changes must stay buffered.
    is_read_only: bool,
    /// Whether a statement since the last flush may have added data.
    needs_quota: bool,
    changes: TableChanges,
    /// The stamp of the last flush. It starts at a random number.
    stamp: u128,
    statement: Statement,
    /// The index of the value that is being bound.
    selected_value: usize,
    result: ResultBuilder,
    /// The number of rows after which the run's cursor pauses.
    batch_rows: u32,
    /// The first error of the current run.
    error: Option<SqlError>,
}

impl Sandbox {
    pub(super) async fn new(engine: &SqlEngine, file: PageFile, scope: &CallScope<'_>) -> SqlResult<Sandbox> {
        let Some(slot) = InstanceSlot::try_acquire() else {
            let message = format!("this process has reached its limit of {} instances", instances_max());
            return Ok(Err(SqlError::new(NOMEM, message)));
        };
        let mut seed = [0; 16];
        getrandom::fill(&mut seed).map_err(wasmtime::Error::msg)?;
        let data = SandboxData {
            memory: None,
            limiter: StoreLimiter::new(&Limits {
                memory_bytes: scope.limits.memory_bytes,
                ..Limits::default()
            }),
            time_limiter: scope.time_limiter.clone(),
            clock: scope.clock.clone(),
            transaction: scope.transaction.clone(),
            file,
            is_read_only: scope.is_read_only,
            needs_quota: false,
            changes: TableChanges::default(),
            stamp: u128::from_ne_bytes(seed),
            statement: Statement::default(),
            selected_value: 0,
            result: ResultBuilder::new(scope.limits.reply_bytes),
            batch_rows: 0,
            error: None,
        };
        let mut store = Store::new(engine.pre.module().engine(), data);
        store.limiter(|data| &mut data.limiter);
        store.epoch_deadline_callback(|mut store| {
            let data = store.data_mut();
            data.transaction.tick(&mut data.time_limiter, data.file.pending_bytes() + data.result.bytes)
        });
        store.set_epoch_deadline(1);
        let instance = match engine.pre.instantiate_async(&mut store).await {
            Ok(instance) => instance,
            Err(error) => return store.data().limiter.hit().map(SqlError::from_limit).map(Err).ok_or(error),
        };
        store.data_mut().memory = instance.get_memory(&mut store, "memory");
        instance.get_typed_func::<(), ()>(&mut store, "_initialize")?.call_async(&mut store, ()).await?;
        let execute = instance.get_typed_func(&mut store, "execute")?;
        Ok(Ok(Sandbox { _slot: slot, store, execute, connection: ConnectionState::default() }))
    }

    pub(super) fn file(&mut self) -> &mut PageFile {
        &mut self.store.data_mut().file
    }

    /// Returns the changes that migrations have made since the last call of this function.
    pub(super) fn take_changes(&mut self) -> TableChanges {
        take(&mut self.store.data_mut().changes)
    }

    /// Lets the buffered pages exceed the quotas.
    pub(super) fn exempt_from_quotas(&mut self) {
        self.store.data_mut().needs_quota = false;
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.store.data().limiter.memory_bytes()
    }

    /// Moves the buffered pages into the call's transaction, unless an SQL transaction is open.
    pub(super) fn flush(&mut self) -> SqlResult<()> {
        if self.connection.is_in_transaction() { Ok(Ok(())) } else { self.store.data_mut().flush() }
    }

    /// Runs statements. The page writes of the last one, or of a migration, stay buffered in the file.
    pub(super) async fn run(
        &mut self,
        statement: Statement,
        mut options: u32,
        cursor: CursorRequest,
        scope: &CallScope<'_>,
    ) -> SqlResult<ResultSet> {
        let value_bytes_max = scope.limits.value_bytes;
        options |= if statement.values.is_empty() { 0 } else { HAS_VALUES };
        let arguments =
            (u32::try_from(statement.text.len())?, value_bytes_max, options | cursor.option, cursor.id);
        let data = self.store.data_mut();
        data.statement = statement;
        data.batch_rows = cursor.rows;
        data.is_read_only = scope.is_read_only;
        data.time_limiter = scope.time_limiter.clone();
        data.limiter.clear_hit();
        self.store.set_epoch_deadline(1);
        self.connection = ConnectionState(self.execute.call_async(&mut self.store, arguments).await?);
        let data = self.store.data_mut();
        data.statement = Statement::default();
        let (result, error) = (data.result.restart(), take(&mut data.error));
        // SQLite does not report an allocation that fails during a rollback.
        Ok(data.limiter.hit().map(SqlError::from_limit).or(error).map_or(Ok(result), Err))
    }
}

impl SandboxData {
    /// Records an error for the guest, and returns whether there was none.
    fn check(&mut self, result: Result<(), SqlError>) -> u32 {
        let Err(error) = result else { return 1 };
        // A failed write takes precedence, because the file is unusable afterwards.
        if self.error.as_ref().is_none_or(|first| error.is_storage_failure() && !first.is_storage_failure()) {
            self.error = Some(error);
        }
        0
    }

    /// Moves the buffered pages into the call's transaction. In a query, they stay buffered.
    fn flush(&mut self) -> SqlResult<()> {
        if let Some(hit) = self.limiter.hit() {
            return Ok(Err(SqlError::from_limit(hit)));
        }
        self.file.is_quota_exempt = !take(&mut self.needs_quota);
        if self.is_read_only || !self.file.has_changes() {
            return Ok(Ok(()));
        }
        self.stamp = self.stamp.wrapping_add(1);
        Ok(match self.transaction.with(|transaction| self.file.flush(transaction, self.stamp))? {
            Ok(result) => result.map_err(|rejection| SqlError::from_rejection(&rejection)),
            Err(closed) => Err(closed.into()),
        })
    }

    fn change_file(
        &mut self,
        change: impl FnOnce(&mut PageFile, &Transaction) -> ImportResult<()>,
    ) -> wasmtime::Result<u32> {
        let result = self.transaction.with(|transaction| change(&mut self.file, transaction))??;
        Ok(self.check(result.map_err(|rejection| SqlError::from_rejection(&rejection))))
    }
}

/// The sandbox's linear memory, with bounds checks.
struct SandboxMemory<'a>(&'a mut [u8]);

impl SandboxMemory<'_> {
    fn bytes(&mut self, address: u32, length: usize) -> wasmtime::Result<&mut [u8]> {
        let bytes = self.0.get_mut(address as usize..).and_then(|rest| rest.get_mut(..length));
        bytes.ok_or_else(|| format_err!("SQLite passed an address outside its memory"))
    }

    fn page(&mut self, address: u32) -> wasmtime::Result<&mut Page> {
        Ok(self.bytes(address, PAGE_BYTES)?.try_into()?)
    }

    fn write(&mut self, address: u32, bytes: &[u8]) -> wasmtime::Result<()> {
        self.bytes(address, bytes.len()).map(|target| target.copy_from_slice(bytes))
    }

    /// Reads a C string. A null pointer is an empty string.
    fn string(&self, address: u32) -> String {
        let bytes = self.0.get(address as usize..).filter(|_| address != 0);
        let string = bytes.and_then(|bytes| CStr::from_bytes_until_nul(bytes).ok());
        string.unwrap_or_default().to_string_lossy().into_owned()
    }
}

type SandboxCaller<'a> = Caller<'a, SandboxData>;

fn split<'a>(
    caller: &'a mut SandboxCaller<'_>,
) -> wasmtime::Result<(SandboxMemory<'a>, &'a mut SandboxData)> {
    let memory = caller.data().memory.ok_or_else(|| format_err!("SQLite exports no memory"))?;
    let (bytes, data) = memory.data_and_store_mut(caller);
    Ok((SandboxMemory(bytes), data))
}

pub(super) fn link(linker: &mut Linker<SandboxData>) -> wasmtime::Result<()> {
    link_system(linker)?;
    link_changes(linker)?;
    link_input(linker)?;
    link_output(linker)
}

fn link_system(linker: &mut Linker<SandboxData>) -> wasmtime::Result<()> {
    linker.func_wrap(HOST, "page_count", |caller: SandboxCaller| caller.data().file.page_count())?;
    linker.func_wrap(HOST, "read_page", |mut caller: SandboxCaller, number: u32, address: u32| {
        let (mut memory, data) = split(&mut caller)?;
        let page = memory.page(address)?;
        wasmtime::Result::<()>::Ok(data.transaction.with(|call| data.file.read(call, number, page))??)
    })?;
    linker.func_wrap(HOST, "write_page", |mut caller: SandboxCaller, number: u32, address: u32| {
        let (mut memory, data) = split(&mut caller)?;
        let page = memory.page(address)?;
        data.change_file(|file, transaction| file.write(transaction, number, page))
    })?;
    linker.func_wrap(HOST, "truncate", |mut caller: SandboxCaller, page_count: u32| {
        caller.data_mut().change_file(|file, transaction| file.truncate(transaction, page_count))
    })?;
    linker.func_wrap(HOST, "flush", |mut caller: SandboxCaller| {
        let data = caller.data_mut();
        data.flush().map(|result| data.check(result))
    })?;
    linker.func_wrap(HOST, "random", |mut caller: SandboxCaller, address: u32, length: u32| {
        let (mut memory, _) = split(&mut caller)?;
        getrandom::fill(memory.bytes(address, length as usize)?).map_err(wasmtime::Error::msg)
    })?;
    linker.func_wrap(HOST, "unix_time_ms", |caller: SandboxCaller| caller.data().clock.now())?;
    Ok(())
}

fn link_changes(linker: &mut Linker<SandboxData>) -> wasmtime::Result<()> {
    linker.func_wrap(HOST, "discard", |mut caller: SandboxCaller| caller.data_mut().file.discard())?;
    linker.func_wrap(HOST, "is_page_stored", |caller: SandboxCaller, number: u32| {
        u32::from(caller.data().file.is_stored(number))
    })?;
    linker.func_wrap(HOST, "read_stored_page", |mut caller: SandboxCaller, number: u32, address: u32| {
        let (mut memory, data) = split(&mut caller)?;
        let page = memory.page(address)?;
        wasmtime::Result::<()>::Ok(data.transaction.with(|call| data.file.read_stored(call, number, page))??)
    })?;
    linker
        .func_wrap(HOST, "require_quota", |mut caller: SandboxCaller| caller.data_mut().needs_quota = true)?;
    linker.func_wrap(
        HOST,
        "note_action",
        |mut caller: SandboxCaller, action: u32, table: u32, column: u32| {
            split(&mut caller).map(|(memory, data)| {
                data.changes.note_action(action, memory.string(table), &memory.string(column))
            })
        },
    )?;
    linker.func_wrap(HOST, "note_row", |mut caller: SandboxCaller, table: u32, rowid: i64| {
        split(&mut caller).map(|(memory, data)| data.changes.note_row(memory.string(table), rowid))
    })?;
    Ok(())
}

fn link_input(linker: &mut Linker<SandboxData>) -> wasmtime::Result<()> {
    linker.func_wrap(HOST, "copy_statement", |mut caller: SandboxCaller, address: u32| {
        let (mut memory, data) = split(&mut caller)?;
        memory.write(address, data.statement.text.as_bytes())
    })?;
    linker.func_wrap(HOST, "check_parameter_count", |mut caller: SandboxCaller, count: u32| {
        let data = caller.data_mut();
        data.check(data.statement.check_parameter_count(count as usize))
    })?;
    linker.func_wrap(HOST, "select_parameter", select_parameter)?;
    linker.func_wrap(HOST, "copy_parameter", |mut caller: SandboxCaller, address: u32| {
        let (mut memory, data) = split(&mut caller)?;
        match data.statement.values.get(data.selected_value) {
            Some(SqlValue::Text(text)) => memory.write(address, text.as_bytes()),
            Some(SqlValue::Blob(blob)) => memory.write(address, blob),
            _ => Ok(()),
        }
    })?;
    Ok(())
}

/// Returns SQLite's code for the type of the value.
fn select_parameter(mut caller: SandboxCaller, index: u32, name: u32, word: u32) -> wasmtime::Result<u32> {
    let (mut memory, data) = split(&mut caller)?;
    data.selected_value = match data.statement.find_value(index as usize, &memory.string(name)) {
        Ok(position) => position,
        Err(error) => return Ok(data.check(Err(error))),
    };
    let (type_code, bits) = match &data.statement.values[data.selected_value] {
        SqlValue::Integer(integer) => (1, integer.cast_unsigned()),
        SqlValue::Real(real) => (2, real.to_bits()),
        SqlValue::Text(text) => (3, text.len() as u64),
        SqlValue::Blob(blob) => (4, blob.len() as u64),
        SqlValue::Null => (5, 0),
    };
    memory.write(word, &bits.to_le_bytes()).map(|()| type_code)
}

fn link_output(linker: &mut Linker<SandboxData>) -> wasmtime::Result<()> {
    linker.func_wrap(HOST, "start_result", |mut caller: SandboxCaller| {
        caller.data_mut().result.restart();
    })?;
    linker.func_wrap(HOST, "add_column", |mut caller: SandboxCaller, name: u32, column_type: u32| {
        split(&mut caller).map(|(memory, data)| {
            data.result.result.columns.push(memory.string(name));
            data.result.result.column_types.push(memory.string(column_type));
        })
    })?;
    linker.func_wrap(HOST, "add_null", |mut caller: SandboxCaller| {
        caller.data_mut().result.add(0, || SqlValue::Null);
    })?;
    linker.func_wrap(HOST, "add_integer", |mut caller: SandboxCaller, value: i64| {
        caller.data_mut().result.add(0, || SqlValue::Integer(value));
    })?;
    linker.func_wrap(HOST, "add_real", |mut caller: SandboxCaller, value: f64| {
        caller.data_mut().result.add(0, || SqlValue::Real(value));
    })?;
    // SQLite does not validate text, for example in `CAST(x'ff' AS TEXT)`.
    let text: fn(&[u8]) -> SqlValue = |bytes| SqlValue::Text(String::from_utf8_lossy(bytes).into_owned());
    for (name, convert) in [("add_text", text), ("add_blob", |bytes| SqlValue::Blob(bytes.to_vec()))] {
        linker.func_wrap(HOST, name, move |mut caller: SandboxCaller, address: u32, length: u32| {
            let (mut memory, data) = split(&mut caller)?;
            memory
                .bytes(address, length as usize)
                .map(|bytes| data.result.add(bytes.len(), || convert(bytes)))
        })?;
    }
    linker.func_wrap(HOST, "end_row", |mut caller: SandboxCaller| {
        let result = caller.data_mut().result.end_row();
        caller.data_mut().check(result)
    })?;
    linker.func_wrap(HOST, "is_batch_full", |caller: SandboxCaller| {
        u32::from(caller.data().result.is_batch_full(caller.data().batch_rows))
    })?;
    linker.func_wrap(
        HOST,
        "end_result",
        |mut caller: SandboxCaller, changes: u64, last_insert_rowid: i64| {
            let result = &mut caller.data_mut().result.result;
            (result.changes, result.last_insert_rowid) = (changes, last_insert_rowid);
        },
    )?;
    linker.func_wrap(HOST, "fail", |mut caller: SandboxCaller, code: u32, message: u32| {
        split(&mut caller).map(|(memory, data)| {
            let message = match (code, memory.string(message)) {
                (TOOBIG, message) => format!("{message}: value_bytes limits each string, blob and row"),
                (_, message) => message,
            };
            data.check(Err(SqlError::new(code, message)));
        })
    })?;
    Ok(())
}
