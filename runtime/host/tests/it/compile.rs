//! The compiler process: every resource is limited, and its failures do not affect the host.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use shardloom_host::{AdmitError, CompileError, Compiler, Digest};

use crate::fixture::{Fixture, compiler, guest};

/// Returns a fake compiler that runs a shell script.
fn shell(script: &str) -> Compiler {
    Compiler { executable: "/bin/sh".into(), arguments: vec!["-c".into(), script.into()] }
}

async fn compile_error(fixture: &Fixture) -> CompileError {
    match fixture.host.admit(&guest("faulty")).await {
        Err(AdmitError::Compile(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn compiles_on_a_machine_with_many_cpus() {
    // Unless the parent sets a size, the child gets the thread pool of a machine with 1,024 CPUs.
    let script = format!(
        "export RAYON_NUM_THREADS=${{RAYON_NUM_THREADS:-1024}}; exec '{}'",
        compiler().executable.display()
    );
    let fixture = Fixture::with_options(|options| options.compiler = shell(&script));
    fixture.host.admit(&guest("counter")).await.unwrap();
}

#[tokio::test]
async fn reports_address_space_limit() {
    let fixture = Fixture::with_options(|options| options.compile.memory_bytes = 24 << 20);
    let error = compile_error(&fixture).await;
    assert_eq!(
        error.to_string(),
        "compiling the component required more than 25165824 bytes of memory \
         (`limits.compile_memory_bytes_max`)"
    );
}

#[tokio::test]
async fn enforces_combined_memory_limit() {
    let fixture = Fixture::with_options(|options| {
        options.compiler = shell("exec sleep 600");
        options.compile.combined_memory_bytes = 1 << 20;
    });
    let error = compile_error(&fixture).await;
    assert_eq!(
        error.to_string(),
        "compiling the component required more than the unused part of this node's 1048576 bytes of \
         memory: give the node more memory"
    );
}

#[tokio::test]
async fn hung_compiler_times_out() {
    let fixture = Fixture::with_options(|options| {
        options.compiler = shell("exec sleep 600");
        options.compile.timeout = Duration::from_millis(200);
    });
    let error = compile_error(&fixture).await;
    assert_eq!(error.to_string(), "compiling the component required more than 0.2 s (`timings.compile_ms`)");
}

#[tokio::test]
async fn reports_cpu_time_limit() {
    let fixture = Fixture::with_options(|options| {
        options.compiler = shell("ulimit -St 1; while :; do :; done");
        options.compile.cpu_s = 1;
    });
    let error = compile_error(&fixture).await;
    assert_eq!(error.to_string(), "compiling the component required more than 1 s of CPU time");
}

#[tokio::test]
async fn reports_thread_spawn_failure() {
    let script = "echo 'ThreadPoolBuildError: Resource temporarily unavailable' >&2; exit 101";
    let fixture = Fixture::with_options(|options| options.compiler = shell(script));
    let error = compile_error(&fixture).await.to_string();
    assert!(
        error.ends_with("bytes of memory (`limits.compile_memory_bytes_max`), or more threads than allowed"),
        "{error}"
    );
}

#[tokio::test]
async fn sigkill_reported_as_out_of_memory() {
    let fixture = Fixture::with_options(|options| options.compiler = shell("kill -KILL $$"));
    let error = compile_error(&fixture).await.to_string();
    assert!(error.contains("more than the available memory"), "{error}");
}

#[tokio::test]
async fn enforces_output_limit() {
    let fixture = Fixture::with_options(|options| {
        options.compiler = shell("cat /dev/zero");
        options.compile.output_bytes = 1 << 20;
    });
    let error = compile_error(&fixture).await;
    assert_eq!(
        error.to_string(),
        "compiling the component required more than 1048576 bytes of compiled code"
    );
}

#[tokio::test]
async fn crash_or_bad_output_is_reported() {
    for script in ["kill -SEGV $$", "exit 3", "exit 0", "echo nonsense", "head -c 100 /dev/zero"] {
        let fixture = Fixture::with_options(|options| options.compiler = shell(script));
        let error = compile_error(&fixture).await;
        assert!(matches!(error, CompileError::Crashed(_)), "{script}: {error:?}");
    }
}

#[tokio::test]
async fn missing_compiler_is_retryable() {
    let fixture = Fixture::with_options(|options| options.compiler.executable = "/nonexistent".into());
    let error = fixture.host.admit(&guest("faulty")).await.unwrap_err();
    assert!(error.is_retryable(), "{error:?}");
}

#[tokio::test]
async fn concurrent_admissions_succeed() {
    let fixture = Fixture::uncached();
    let names = ["word-count", "echo", "by-tenant", "by-busy-time", "faulty"];
    let admissions = names.map(|name| fixture.load_component(name));
    futures::future::join_all(admissions).await;
    assert_eq!(fixture.host.digests().await.unwrap().len(), names.len());
}

/// Appends an unused custom section, which yields a different component with the same functions.
fn with_marker(component: &[u8], mark: u8) -> Vec<u8> {
    const CUSTOM_SECTION: u8 = 0;
    [component, &[CUSTOM_SECTION, 2, 1, mark]].concat()
}

/// Returns the path of the component's artifact with the suffix `kind`.
fn artifact_path(fixture: &Fixture, digest: Digest, kind: &str) -> Option<PathBuf> {
    let files = fs::read_dir(fixture.directory.path().join("components")).unwrap();
    let mut files = files.map(|entry| entry.unwrap().path());
    files.find(|path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with(&digest.to_string()) && name.ends_with(kind)
    })
}

#[tokio::test]
async fn shared_functions_are_not_recompiled() {
    let fixture = Fixture::uncached();
    let other_fixture = Fixture::uncached();
    let functions = |digest| artifact_path(&fixture, digest, ".functions");
    let bytes = |digest| functions(digest).map_or(0, |path| fs::metadata(path).unwrap().len());
    let component = guest("faulty");
    let second = with_marker(&component, b'a');

    let first = fixture.host.admit(&component).await.unwrap().digest;
    let digest = fixture.host.admit(&second).await.unwrap().digest;
    // Some of Cranelift's cache keys differ between runs, so a tenth to a third of the bytes are recompiled.
    let (total, recompiled_bytes) = (bytes(first), bytes(digest));
    assert!(
        total > 10_000 && recompiled_bytes < total * 3 / 4,
        "{recompiled_bytes} of {total} bytes are compiled again"
    );
    other_fixture.host.admit(&second).await.unwrap();
    let code = |fixture| fs::read(artifact_path(fixture, digest, ".native").unwrap()).unwrap();
    assert!(
        code(&fixture) == code(&other_fixture),
        "the code is that of a host that has compiled nothing before"
    );

    for path in [first, digest].into_iter().filter_map(functions) {
        let mut corrupt = fs::read(&path).unwrap();
        *corrupt.last_mut().unwrap() ^= 1;
        fs::write(&path, corrupt).unwrap();
    }
    let third = fixture.host.admit(&with_marker(&component, b'b')).await.unwrap().digest;
    assert!(bytes(third) >= bytes(first) * 9 / 10, "what is damaged is compiled again: {}", bytes(third));
}

/// Returns a shard function with a large initial memory, from which it reads its result.
fn constant_shard_function(shard: u8, pages: u32) -> Vec<u8> {
    let text = format!(
        r#"(component
            (core module $m
                (memory (export "memory") {pages})
                (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 16))
                (func (export "shard-of") (param i32 i32 i32) (result i32)
                    (i32.rem_u (i32.load (i32.const 200000)) (local.get 2)))
                (data (i32.const 8) "start")
                (data (i32.const 200000) "\{shard:02x}"))
            (core instance $i (instantiate $m))
            (func (export "shard-of") (param "key" string) (param "shard-count" u32) (result u32)
                (canon lift (core func $i "shard-of") (memory (core memory $i "memory"))
                    (realloc (core func $i "realloc")))))"#
    );
    // The size of a component limits the size of the cache files that its compilation reads.
    (0..1000).fold(wat::parse_str(text).unwrap(), |component, _| with_marker(&component, b'a' + shard))
}

#[tokio::test]
async fn new_data_needs_no_compilation() {
    let fixture = Fixture::uncached();
    // Only a component that was compiled gets a function cache file.
    let admit = async |shard, pages| {
        let digest = fixture.host.admit(&constant_shard_function(shard, pages)).await.unwrap().digest;
        let function = fixture.host.shard_function(&digest).await.unwrap();
        assert_eq!(function.shard_of("key", 100).unwrap(), u32::from(shard));
        (digest, artifact_path(&fixture, digest, ".functions").is_some())
    };
    let (first, was_compiled) = admit(1, 4).await;
    assert!(was_compiled);
    assert!(!admit(2, 4).await.1);
    assert!(!admit(0, 4).await.1);
    assert!(admit(3, 5).await.1, "the memory has another size");

    let code = artifact_path(&fixture, first, ".native").unwrap();
    fs::write(code, "damaged").unwrap();
    assert!(admit(4, 4).await.1);
}

/// Returns a path to the same file that only resolves from the current directory.
fn relative(path: &Path) -> PathBuf {
    let depth = std::env::current_dir().unwrap().components().count();
    Path::new("tests").join("../".repeat(depth)).join(path.strip_prefix("/").unwrap())
}

#[tokio::test]
async fn relative_paths_reach_compile_child() {
    let fixture = Fixture::with_options(|options| {
        options.directory = relative(&options.directory);
        options.compiler.executable = relative(&options.compiler.executable);
    });
    let compiled_bytes = async |mark| {
        let digest = fixture.host.admit(&with_marker(&guest("faulty"), mark)).await.unwrap().digest;
        artifact_path(&fixture, digest, ".functions").map_or(0, |path| fs::metadata(path).unwrap().len())
    };
    let (first, second) = (compiled_bytes(b'c').await, compiled_bytes(b'd').await);
    assert!(first > 10_000 && second < first * 3 / 4, "{second} of {first} bytes were compiled again");
}
