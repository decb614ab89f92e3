//! The crate's entry point: admits and stores components, and prepares them to run.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use shardloom_protocol::digest::Digest;
use tokio::sync::OnceCell;
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::artifacts::{Artifacts, CodeMetadata};
use crate::compile::{CompileError, CompileRunner};
use crate::compile_child::CompileOutput;
use crate::engine::{EngineKind, fingerprint};
use crate::handler::PreparedHandler;
use crate::key_function::{FunctionError, PoolFunction, ShardFunction};
use crate::loader::{load, load_module};
use crate::options::HostOptions;
use crate::outline::inspect;
use crate::rejection::ComponentRejection;
use crate::sql::{self, SqlEngine};
use crate::ticker::Ticker;
use crate::weigher::Weigher;
use crate::world::{World, imports_sql};

/// Admits components, stores them by digest and prepares them to run. Cheap to clone.
///
/// The ticker thread stops when the last clone and the last instance are dropped.
#[derive(Debug, Clone)]
pub struct Host(Arc<HostInner>);

#[derive(Debug)]
struct HostInner {
    options: HostOptions,
    artifacts: Artifacts,
    compiler: CompileRunner,
    /// One entry per engine, in the order of [`EngineKind::ALL`].
    engines: Vec<EngineEntry>,
    ticker: Arc<Ticker>,
    /// SQLite, once it has been needed.
    sql_engine: OnceCell<SqlEngine>,
}

/// An engine and the fingerprint of the code that it can run.
#[derive(Debug)]
struct EngineEntry {
    engine: Engine,
    fingerprint: u64,
}

/// A component that was accepted, compiled and stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmittedComponent {
    pub digest: Digest,
    pub world: World,
    /// The import names, sorted.
    pub imports: Vec<String>,
    /// The size of the component.
    pub bytes: u64,
}

/// The reason why a host could not be created.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The directory cannot be created, read or made private.
    #[error("cannot use component directory {path}")]
    Directory { path: String, source: io::Error },
    /// wasmtime rejected the options.
    #[error("cannot create the WebAssembly engine: {0}")]
    Engine(String),
    /// The ticker thread failed to start.
    #[error("cannot start the guest clock thread")]
    Clock(#[source] io::Error),
}

/// The reason why a component was not admitted. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum AdmitError {
    /// The component is invalid, or compilation failed.
    #[error(transparent)]
    Compile(#[from] CompileError),
    /// The component is a non-deterministic shard or pool function.
    #[error(transparent)]
    ShardFunction(#[from] FunctionError),
    /// The component could not be stored.
    #[error("cannot write to the component directory")]
    Directory(#[source] io::Error),
}

/// The reason why a component could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The component is not stored on this host.
    #[error("component {0} is not stored on this node")]
    Unknown(Digest),
    /// The component implements a different world than the one requested.
    #[error("component {digest} is a {found}, not a {expected}")]
    WrongWorld { digest: Digest, expected: World, found: World },
    /// The bytes on disk do not match the digest. The component must be admitted again.
    #[error("component {0} was corrupted on disk")]
    Corrupt(Digest),
    /// The compiled code was missing or from another version, and recompilation failed.
    #[error("cannot recompile component {0}")]
    Compile(Digest, #[source] CompileError),
    /// The directory cannot be read or written.
    #[error("cannot access the component directory")]
    Directory(#[source] io::Error),
}

impl Host {
    /// Opens the component directory and starts the ticker thread.
    ///
    /// Fails if the directory is not private to the current user, or if wasmtime rejects the options.
    pub fn new(options: HostOptions) -> Result<Host, HostError> {
        let artifacts = Artifacts::open(&options.directory).map_err(|source| HostError::Directory {
            path: options.directory.display().to_string(),
            source,
        })?;
        let entries = EngineKind::ALL.iter().map(|kind| EngineEntry::new(*kind, &options));
        let entries: Vec<EngineEntry> = entries.collect::<Result<_, _>>()?;
        let handles = entries.iter().map(|entry| entry.engine.clone()).collect();
        let ticker = Ticker::start(handles, options.tick).map_err(HostError::Clock)?;
        let compiler = CompileRunner::new(options.compiler.clone(), options.compile.clone());
        Ok(Host(Arc::new(HostInner {
            options,
            artifacts,
            compiler,
            engines: entries,
            ticker: Arc::new(ticker),
            sql_engine: OnceCell::new(),
        })))
    }

    /// Validates and compiles a component in a child process, and stores it by digest. Admitting the same
    /// component again is cheap. Error messages are written for the user who uploaded it.
    ///
    /// # Cancel safety
    /// Dropping the future kills the child. At most the compiled code is stored.
    pub async fn admit(&self, bytes: &[u8]) -> Result<AdmittedComponent, AdmitError> {
        let owned_bytes = bytes.to_vec();
        let inspect_result =
            self.blocking(move |_| inspect(&owned_bytes)).await.map_err(AdmitError::Directory)?;
        match inspect_result.map(|inspection| inspection.rejection) {
            Ok(None) => self.admit_with_missing_imports(bytes).await,
            Ok(Some(rejection)) | Err(rejection) => Err(CompileError::from(rejection).into()),
        }
    }

    /// Like [`admit`](Host::admit), but allows a workload to have unavailable imports. Calling such an import
    /// traps with a message that names it.
    ///
    /// # Cancel safety
    /// Same as [`admit`](Host::admit).
    pub async fn admit_with_missing_imports(&self, bytes: &[u8]) -> Result<AdmittedComponent, AdmitError> {
        let digest = Digest::compute(bytes);
        if let Some(admitted) = self.admitted(&digest).await.map_err(AdmitError::Directory)? {
            let touch_result = self.blocking(move |inner| inner.artifacts.touch(&digest)).await;
            return touch_result
                .and_then(|touch_result| touch_result)
                .map(|()| admitted)
                .map_err(AdmitError::Directory);
        }
        let cached_code =
            self.blocking(move |inner| inner.read_code(&digest)).await.and_then(|cached_code| cached_code);
        let (metadata, code, output) = match cached_code.map_err(AdmitError::Directory)? {
            Some((metadata, code)) => (metadata, code.into(), None),
            None => {
                let (metadata, output) = self.compile(&digest, bytes).await?;
                (metadata, output.code.clone(), Some(output))
            }
        };
        // Compile SQLite now, so that the workload's first call does not wait for it.
        if imports_sql(&metadata.imports) {
            self.sql_engine().await?;
        }
        let bytes = bytes.to_vec();
        self.blocking(move |inner| {
            let component = inner.load(&metadata, &code)?;
            inner.validate(&metadata, &component)?;
            if let Some(output) = output {
                inner.store_output(&metadata, &output).map_err(AdmitError::Directory)?;
            }
            // Write the component last, because a stored component counts as admitted.
            inner.artifacts.write_component(&digest, &bytes).map_err(AdmitError::Directory)?;
            Ok(metadata.into())
        })
        .await
        .unwrap_or_else(|error| Err(AdmitError::Directory(error)))
    }

    /// Looks up an admitted component. Returns `None` if this host does not have it or would have to
    /// recompile it.
    pub async fn admitted(&self, digest: &Digest) -> io::Result<Option<AdmittedComponent>> {
        let digest = *digest;
        self.blocking(move |inner| {
            if inner.artifacts.read_component(&digest)?.is_none_or(|bytes| Digest::compute(&bytes) != digest)
            {
                return Ok(None);
            }
            Ok(inner.read_code(&digest)?.map(|(metadata, _)| metadata.into()))
        })
        .await?
    }

    /// Returns a component's bytes, verified against the digest, for sending to other nodes.
    pub async fn component(&self, digest: &Digest) -> Result<Vec<u8>, LoadError> {
        let digest = *digest;
        self.blocking(move |inner| inner.component(&digest)).await.map_err(LoadError::Directory)?
    }

    /// Lists all stored components.
    pub async fn digests(&self) -> io::Result<Vec<Digest>> {
        self.blocking(|inner| inner.artifacts.digests()).await?
    }

    /// Returns the components that have not been uploaded for `age`. Also deletes code compiled by other
    /// builds, once this build's code is `age` old.
    pub async fn unused_for(&self, age: Duration) -> io::Result<Vec<Digest>> {
        self.blocking(move |inner| {
            let fingerprints: Vec<u64> = inner.engines.iter().map(|entry| entry.fingerprint).collect();
            inner.artifacts.remove_stale_code(&fingerprints, age)?;
            inner.artifacts.unused_for(age)
        })
        .await?
    }

    /// Deletes a component and its compiled code. Running instances are unaffected.
    pub async fn remove(&self, digest: &Digest) -> io::Result<()> {
        let digest = *digest;
        self.blocking(move |inner| inner.artifacts.remove(&digest)).await?
    }

    /// Loads and links a workload's component.
    pub async fn handler(&self, digest: &Digest) -> Result<PreparedHandler, LoadError> {
        let worlds = &[World::ShardHandler, World::HttpHandler];
        let link = |inner: &HostInner, metadata: &CodeMetadata, component: &Component| {
            Ok((inner.handler(metadata, component)?, imports_sql(&metadata.imports)))
        };
        let (mut handler, uses_sql) = self.prepare(digest, worlds, link).await?;
        if uses_sql {
            handler.sql = Some(self.sql_engine().await.map_err(|error| LoadError::Compile(*digest, error))?);
        }
        Ok(handler)
    }

    /// Returns the embedded SQLite. The first use in a component directory compiles it, which takes seconds.
    ///
    /// # Cancel safety
    /// Dropping the future kills the compiler, and the next caller starts again.
    pub async fn sql_engine(&self) -> Result<SqlEngine, CompileError> {
        self.0.sql_engine.get_or_try_init(|| Box::pin(self.load_sqlite())).await.cloned()
    }

    /// Frees the SQLite of the instances that have not used it recently. Call this every few seconds.
    pub fn close_idle_databases(&self) {
        if let Some(engine) = self.0.sql_engine.get() {
            engine.close_idle_connections();
        }
    }

    async fn load_sqlite(&self) -> Result<SqlEngine, CompileError> {
        let digest = Digest::compute(sql::MODULE);
        let fingerprint = self.0.engine_entry(EngineKind::SQLITE).fingerprint;
        let cached = self.blocking(move |inner| inner.artifacts.read_sqlite(&digest, fingerprint)).await;
        let (code, is_cached) = match cached.flatten().map_err(CompileError::Child)? {
            Some(code) => (code.into(), true),
            None => (self.0.compiler.run(digest, sql::MODULE, Vec::new()).await?.code.clone(), false),
        };
        let loaded = self.blocking(move |inner| {
            // A full disk must not make databases unreadable.
            if !is_cached && let Err(error) = inner.artifacts.write_sqlite(&digest, fingerprint, &code) {
                tracing::warn!(%error, "failed to store the compiled code of SQLite");
            }
            let module = load_module(&inner.engine_entry(EngineKind::SQLITE).engine, &code)?;
            SqlEngine::new(&module, Arc::clone(&inner.ticker), inner.options.stack_bytes as u64)
        });
        let loaded = loaded.await.map_err(CompileError::Child)?;
        loaded.map_err(|error| CompileError::Crashed(format!("cannot load SQLite: {error:#}")))
    }

    /// Loads and links a shard function.
    pub async fn shard_function(&self, digest: &Digest) -> Result<ShardFunction, LoadError> {
        self.prepare(digest, &[World::ShardFunction], |inner, metadata, component| {
            ShardFunction::new(metadata.digest, component.engine(), component, &inner.options)
        })
        .await
    }

    /// Loads and links a pool function.
    pub async fn pool_function(&self, digest: &Digest) -> Result<PoolFunction, LoadError> {
        self.prepare(digest, &[World::PoolFunction], |inner, metadata, component| {
            PoolFunction::new(metadata.digest, component.engine(), component, &inner.options)
        })
        .await
    }

    /// Loads and links a weigher.
    pub async fn weigher(&self, digest: &Digest) -> Result<Weigher, LoadError> {
        self.prepare(digest, &[World::ShardWeigher], |inner, metadata, component| {
            Weigher::new(metadata.digest, component.engine(), component, &inner.options)
        })
        .await
    }

    async fn compile(
        &self,
        digest: &Digest,
        bytes: &[u8],
    ) -> Result<(CodeMetadata, CompileOutput), CompileError> {
        let (digest, component_bytes) = (*digest, bytes.len() as u64);
        let cache_files = self.blocking(move |inner| {
            inner.artifacts.function_cache_files(inner.functions_fingerprint(), component_bytes)
        });
        let cache_files =
            cache_files.await.and_then(|cache_files| cache_files).map_err(CompileError::Child)?;
        // Avoid a copy if no other caller shares the output.
        let output = Arc::unwrap_or_clone(self.0.compiler.run(digest, bytes, cache_files).await?);
        let world =
            output.info.world.ok_or_else(|| ComponentRejection::Invalid("it is a core module".into()))?;
        let metadata = CodeMetadata {
            digest,
            world,
            imports: output.info.imports.clone(),
            component_bytes,
            engine: output.info.engine,
        };
        Ok((metadata, output))
    }

    /// Loads and links a component's compiled code, recompiling it if necessary. The component itself must
    /// also be present, because other nodes fetch it from this one.
    async fn prepare<T: Send + 'static>(
        &self,
        digest: &Digest,
        expected: &[World],
        link: impl FnOnce(&HostInner, &CodeMetadata, &Component) -> wasmtime::Result<T> + Send + 'static,
    ) -> Result<T, LoadError> {
        let digest = *digest;
        let read_result = self.blocking(move |inner| {
            let is_stored = inner.artifacts.has_component(&digest)?;
            if is_stored { inner.read_code(&digest).map(Ok) } else { Ok(Err(LoadError::Unknown(digest))) }
        });
        let (metadata, code) =
            match read_result.await.and_then(|read_result| read_result).map_err(LoadError::Directory)?? {
                Some((metadata, code)) => (metadata, code.into()),
                None => {
                    let bytes = self.component(&digest).await?;
                    let (metadata, output) = self
                        .compile(&digest, &bytes)
                        .await
                        .map_err(|error| LoadError::Compile(digest, error))?;
                    let store = move |inner: &HostInner| {
                        // A full disk must not keep a deployed workload from running.
                        if let Err(error) = inner.store_output(&metadata, &output) {
                            tracing::warn!(%digest, %error, "failed to store compiled code");
                        }
                        (metadata, output.code)
                    };
                    self.blocking(store).await.map_err(LoadError::Directory)?
                }
            };
        if !expected.contains(&metadata.world) {
            return Err(LoadError::WrongWorld { digest, expected: expected[0], found: metadata.world });
        }
        self.blocking(move |inner| {
            let component =
                inner.load(&metadata, &code).map_err(|error| LoadError::Compile(digest, error))?;
            link(inner, &metadata, &component)
                .map_err(|error| LoadError::Compile(digest, signature_error(&metadata, &error)))
        })
        .await
        .map_err(LoadError::Directory)?
    }

    /// Runs disk I/O or slow work on the blocking thread pool.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&HostInner) -> T + Send + 'static,
    ) -> io::Result<T> {
        let inner = Arc::clone(&self.0);
        tokio::task::spawn_blocking(move || work(&inner)).await.map_err(io::Error::other)
    }
}

impl HostInner {
    fn engine_entry(&self, kind: EngineKind) -> &EngineEntry {
        &self.engines[kind as usize]
    }

    /// Returns the fingerprint for function cache files. All engines share it, because each function's cache
    /// key includes the engine settings.
    fn functions_fingerprint(&self) -> u64 {
        self.engine_entry(EngineKind::Handler).fingerprint
    }

    /// Stores compiled code and its reusable functions.
    fn store_output(&self, metadata: &CodeMetadata, output: &CompileOutput) -> io::Result<()> {
        if !output.functions.is_empty() {
            self.artifacts.write_functions(
                self.functions_fingerprint(),
                &metadata.digest,
                &output.functions,
            )?;
        }
        self.artifacts.write_code(self.engine_entry(metadata.engine).fingerprint, metadata, &output.code)
    }

    fn read_code(&self, digest: &Digest) -> io::Result<Option<(CodeMetadata, Vec<u8>)>> {
        for engine in EngineKind::ALL {
            if let Some((metadata, code)) =
                self.artifacts.read_code(digest, self.engine_entry(engine).fingerprint)?
            {
                return Ok(Some((CodeMetadata { engine, ..metadata }, code)));
            }
        }
        Ok(None)
    }

    fn component(&self, digest: &Digest) -> Result<Vec<u8>, LoadError> {
        let bytes = self.artifacts.read_component(digest).map_err(LoadError::Directory)?;
        let bytes = bytes.ok_or(LoadError::Unknown(*digest))?;
        if Digest::compute(&bytes) == *digest {
            return Ok(bytes);
        }
        // The files stay, because the compiled code still runs, and no other node may have the component.
        Err(LoadError::Corrupt(*digest))
    }

    fn load(&self, metadata: &CodeMetadata, code: &[u8]) -> Result<Component, CompileError> {
        load(&self.engine_entry(metadata.engine).engine, code)
            .map_err(|error| CompileError::Crashed(format!("cannot load the compiled code: {error:#}")))
    }

    fn handler(&self, metadata: &CodeMetadata, component: &Component) -> wasmtime::Result<PreparedHandler> {
        let stack_bytes = self.options.stack_bytes as u64;
        let ticker = Arc::clone(&self.ticker);
        PreparedHandler::new(
            metadata.digest,
            metadata.world,
            component.engine(),
            component,
            ticker,
            stack_bytes,
        )
    }

    /// Checks that a component links against its world, and probes a shard function for determinism.
    fn validate(&self, metadata: &CodeMetadata, component: &Component) -> Result<(), AdmitError> {
        let (digest, engine, options) =
            (metadata.digest, &self.engine_entry(metadata.engine).engine, &self.options);
        let mismatch = |error: wasmtime::Error| signature_error(metadata, &error);
        match metadata.world {
            World::ShardHandler | World::HttpHandler => {
                drop(self.handler(metadata, component).map_err(mismatch)?)
            }
            World::ShardWeigher => drop(Weigher::new(digest, engine, component, options).map_err(mismatch)?),
            World::PoolFunction => {
                PoolFunction::new(digest, engine, component, options)
                    .map_err(mismatch)?
                    .check_deterministic()?;
            }
            World::ShardFunction => {
                ShardFunction::new(digest, engine, component, options)
                    .map_err(mismatch)?
                    .check_deterministic()?;
            }
        }
        Ok(())
    }
}

fn signature_error(metadata: &CodeMetadata, error: &wasmtime::Error) -> CompileError {
    ComponentRejection::Signature { world: metadata.world, detail: format!("{error:#}") }.into()
}

impl EngineEntry {
    fn new(kind: EngineKind, options: &HostOptions) -> Result<EngineEntry, HostError> {
        let engine =
            kind.new_engine(options.stack_bytes).map_err(|error| HostError::Engine(format!("{error:#}")))?;
        let fingerprint = fingerprint(&engine);
        Ok(EngineEntry { engine, fingerprint })
    }
}

impl From<CodeMetadata> for AdmittedComponent {
    fn from(metadata: CodeMetadata) -> AdmittedComponent {
        AdmittedComponent {
            digest: metadata.digest,
            world: metadata.world,
            imports: metadata.imports,
            bytes: metadata.component_bytes,
        }
    }
}

impl AdmitError {
    /// Returns whether a retry may succeed, because this machine was at fault and not the component.
    pub fn is_retryable(&self) -> bool {
        matches!(self, AdmitError::Directory(_) | AdmitError::Compile(CompileError::Child(_)))
    }

    /// Returns the reason for rejection, if the component is at fault.
    pub fn rejection(&self) -> Option<&ComponentRejection> {
        match self {
            AdmitError::Compile(CompileError::Rejected(rejection)) => Some(rejection),
            _ => None,
        }
    }
}
