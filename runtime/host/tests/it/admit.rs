//! Admission: valid components are stored by digest, and others are rejected with a reason.

use std::fs;
use std::path::PathBuf;

use shardloom_host::{Compiler, ComponentRejection, Digest, Host, HostOptions, Limits, LoadError, World};

use crate::fixture::{Fixture, guest, relaxed_limits};
use crate::state::TestState;

/// Returns a compiler that fails if it is ever run.
fn no_compiler() -> Compiler {
    Compiler { executable: PathBuf::from("/nonexistent"), arguments: Vec::new() }
}

fn find_file(fixture: &Fixture, extension: &str) -> PathBuf {
    let mut files =
        fs::read_dir(fixture.directory.path().join("components")).unwrap().map(|entry| entry.unwrap().path());
    files.find(|path| path.extension().is_some_and(|actual| actual == extension)).unwrap()
}

#[tokio::test]
async fn admitted_component_survives_restart() {
    let fixture = Fixture::uncached();
    let bytes = guest("word-count");
    let component_info = fixture.host.admit(&bytes).await.unwrap();
    assert_eq!(component_info.digest, Digest::compute(&bytes));
    assert_eq!(component_info.world, World::ShardHandler);
    assert_eq!(component_info.bytes, bytes.len() as u64);

    let options = HostOptions::new(fixture.directory.path().join("components"), no_compiler());
    let restarted_host = Host::new(options).unwrap();
    assert_eq!(restarted_host.digests().await.unwrap(), [component_info.digest]);
    assert_eq!(restarted_host.admitted(&component_info.digest).await.unwrap(), Some(component_info.clone()));
    assert_eq!(restarted_host.admit(&bytes).await.unwrap(), component_info);
    assert_eq!(restarted_host.component(&component_info.digest).await.unwrap(), bytes);
    restarted_host.handler(&component_info.digest).await.unwrap();

    restarted_host.remove(&component_info.digest).await.unwrap();
    assert_eq!(restarted_host.digests().await.unwrap(), []);
    assert!(matches!(restarted_host.handler(&component_info.digest).await, Err(LoadError::Unknown(_))));
}

#[tokio::test]
async fn lost_component_reuses_compiled_code() {
    let fixture = Fixture::uncached();
    let bytes = guest("word-count");
    let digest = fixture.host.admit(&bytes).await.unwrap().digest;
    fs::remove_file(find_file(&fixture, "wasm")).unwrap();
    let options = HostOptions::new(fixture.directory.path().join("components"), no_compiler());
    let restarted_host = Host::new(options).unwrap();
    // Otherwise the component would run here, but other nodes could not fetch it.
    assert!(matches!(restarted_host.handler(&digest).await, Err(LoadError::Unknown(_))));
    restarted_host.admit(&bytes).await.unwrap();
    restarted_host.handler(&digest).await.unwrap();
}

#[tokio::test]
async fn exports_determine_world() {
    let fixture = Fixture::uncached();
    for (name, world) in [
        ("word-count", World::ShardHandler),
        ("echo", World::ShardHandler),
        ("by-tenant", World::ShardFunction),
        ("by-busy-time", World::ShardWeigher),
    ] {
        assert_eq!(fixture.host.admit(&guest(name)).await.unwrap().world, world);
    }
    let function = fixture.load_component("by-tenant").await;
    let error = fixture.host.handler(&function).await.unwrap_err();
    assert_eq!(error.to_string(), format!("component {function} is a shard-function, not a shard-handler"));
}

#[tokio::test]
async fn non_components_are_rejected() {
    let fixture = Fixture::uncached();
    let core_module = b"\0asm\x01\0\0\0".to_vec();
    let empty_component = b"\0asm\x0d\0\x01\0".to_vec();
    fixture.load_component("echo").await;
    let native = fs::read(find_file(&fixture, "native")).unwrap();
    let elf = native
        .windows(4)
        .position(|bytes| bytes == b"\x7fELF")
        .map(|start| native[start..].to_vec())
        .unwrap();
    for (bytes, message) in [
        (core_module, "core WebAssembly module"),
        (empty_component, "implements no supported WIT world"),
        (b"garbage".to_vec(), "not a valid WebAssembly component"),
        (Vec::new(), "not a valid WebAssembly component"),
        (elf, "native code"),
        (native, "not a valid WebAssembly component"),
    ] {
        let error = fixture.host.admit(&bytes).await.unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
        assert!(!error.is_retryable() && error.rejection().is_some());
    }
    assert_eq!(fixture.host.digests().await.unwrap().len(), 1, "no other files are stored");
}

#[tokio::test]
async fn oversized_component_is_rejected() {
    let fixture = Fixture::with_options(|options| options.compile.component_bytes = 1_000);
    let error = fixture.host.admit(&guest("echo")).await.unwrap_err();
    assert!(matches!(error.rejection(), Some(ComponentRejection::TooLarge { max: 1_000, .. })), "{error:?}");
}

#[tokio::test]
async fn corrupt_components_are_rejected_or_harmless() {
    let fixture = Fixture::uncached();
    let valid_bytes = guest("echo");
    for part in 1..12 {
        let error = fixture.host.admit(&valid_bytes[..valid_bytes.len() * part / 12]).await.unwrap_err();
        assert!(error.rejection().is_some(), "{error:?}");
    }
    // Flip a fixed sequence of bits spread over the file.
    for step in 0..48_usize {
        let bit = step.wrapping_mul(0x9e37_79b9) % (valid_bytes.len() * 8);
        let mut corrupt_bytes = valid_bytes.clone();
        corrupt_bytes[bit / 8] ^= 1 << (bit % 8);
        match fixture.host.admit(&corrupt_bytes).await {
            Err(error) => assert!(error.rejection().is_some(), "bit {bit}: {error:?}"),
            Ok(admitted) => {
                // The result is still valid WebAssembly, so whatever it does is confined by its limits.
                let handler = fixture.host.handler(&admitted.digest).await.unwrap();
                let limits = Limits { deadline_ms: 100, ..Limits::default() };
                if let Ok(mut instance) = fixture.instantiate(&handler, &limits).await {
                    let _ = TestState::default().call(&mut instance, "k", "", "body").await;
                }
            }
        }
    }
}

#[tokio::test]
async fn corrupt_code_is_recompiled() {
    let fixture = Fixture::uncached();
    let digest = fixture.load_component("word-count").await;
    let path = find_file(&fixture, "native");
    let mut code = fs::read(&path).unwrap();
    let middle = code.len() / 2;
    code[middle] ^= 1;
    fs::write(&path, &code).unwrap();
    let handler = fixture.host.handler(&digest).await.unwrap();
    let mut instance = fixture.instantiate(&handler, &relaxed_limits()).await.unwrap();
    assert_eq!(TestState::default().call_ok(&mut instance, "a", "", "").await, "1");
    code[middle] ^= 1;
    assert!(fs::read(&path).unwrap().len() == code.len(), "a valid copy must be stored again");
}

#[tokio::test]
async fn corrupt_component_is_detected_and_readmitted() {
    let fixture = Fixture::uncached();
    let digest = fixture.load_component("word-count").await;
    fs::write(find_file(&fixture, "wasm"), b"damaged").unwrap();
    assert_eq!(fixture.host.admitted(&digest).await.unwrap(), None);
    assert!(matches!(fixture.host.component(&digest).await, Err(LoadError::Corrupt(_))));
    fixture.host.handler(&digest).await.expect("the compiled code is intact");
    assert_eq!(fixture.load_component("word-count").await, digest);
    assert_eq!(fixture.host.component(&digest).await.unwrap(), guest("word-count"));
}
